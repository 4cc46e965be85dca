package console

import (
	"context"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// scrubTimeout limits how long a chunkserver that hangs delays the page of its disk.
const scrubTimeout = 2 * time.Second

// scrubState is the scrub of a disk.
type scrubState struct {
	*chunkv1.ScrubReply
	// Unknown says why there is no reply, or is empty.
	Unknown string
}

// scrubTally is the result of a pass.
type scrubTally struct{ *chunkv1.ScrubTally }

// Verified returns the bytes that the pass has read.
func (t scrubTally) Verified() uint64 { return t.GetVerifiedBlocks() * layout.BlockSize }

// Current returns the result of the running pass so far.
func (s scrubState) Current() scrubTally { return scrubTally{s.GetTally()} }

// Previous returns the result of the last complete pass.
func (s scrubState) Previous() scrubTally { return scrubTally{s.GetLast()} }

// Percent returns the progress of the running pass.
func (s scrubState) Percent() uint64 { return min(100*s.Current().Verified()/max(s.GetUsed(), 1), 100) }

// scrubState asks a disk for the state of its scrub. The disk's page is useful without it.
func (v *visit) scrubState(ctx context.Context, d disk) scrubState {
	if d.Dead() {
		return scrubState{Unknown: "A disk that is down or has failed cannot be scrubbed."}
	}
	ctx, cancel := context.WithTimeout(ctx, scrubTimeout)
	defer cancel()
	r, err := v.scrub.Scrub(ctx, &chunkv1.ScrubRequest{Chunkserver: d.GetId()})
	switch {
	case status.Code(err) == codes.DeadlineExceeded:
		return scrubState{Unknown: "The disk has not responded in time."}
	case err != nil:
		return scrubState{Unknown: sentence(scrubError(err))}
	}
	return scrubState{ScrubReply: r}
}

func startScrub(ctx context.Context, v *visit) (string, error) {
	id, _ := strconv.ParseUint(v.Field("id"), 10, 64) // the metaserver refuses 0
	_, err := v.scrub.Scrub(ctx, &chunkv1.ScrubRequest{Chunkserver: id, Start: true})
	return address("/charts", "kind", "disk", "id", id, "done", "scrub"), scrubError(err)
}

// scrubError completes the message of a metaserver that has not reached the chunkserver, which has no subject.
func scrubError(err error) error {
	if status.Code(err) == codes.Aborted {
		return status.Error(codes.Aborted, "the chunkserver "+status.Convert(err).Message())
	}
	return err
}
