package peernet

import (
	"errors"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
)

// TestReadErrorIsNoEvidence: a read error does not count as the lack of a copy.
func TestReadErrorIsNoEvidence(t *testing.T) {
	const block = "peernet: blockstore: copyset 7 chunk 3/1 block 2"
	for _, c := range []struct {
		code codes.Code
		text string
		want error
	}{
		{codes.Aborted, block + ": input/output error", apply.ErrUnreadable},
		{codes.DataLoss, block + ": checksum mismatch", apply.ErrNoCopy},
		{codes.DataLoss, block + " of version 4: checksum mismatch", apply.ErrNoCopy},
		{codes.DataLoss, "peernet: " + blockstore.ErrNoVersion.Error(), apply.ErrNoCopy},
		{codes.NotFound, "peernet: no peer of copyset 7", apply.ErrNoCopy},
	} {
		err := readError(status.Error(c.code, c.text))
		if !errors.Is(err, c.want) || apply.LacksCopy(err) == errors.Is(c.want, apply.ErrUnreadable) {
			t.Errorf("%v %q: %v", c.code, c.text, err)
		}
	}

	if err := readError(status.Error(codes.Unavailable, "")); apply.LacksCopy(err) || apply.Unreadable(err) {
		t.Errorf("silence counts as a response: %v", err)
	}
}
