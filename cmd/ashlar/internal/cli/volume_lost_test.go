package cli

import (
	"bytes"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"testing"

	"google.golang.org/grpc"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// lostAt is the offset of the block that a lostFake has lost. It is between blocks with data, so a read could span it.
const lostAt = 5 << 20

type lostFake struct{ *exportFake }

func (c lostFake) DiffSnapshots(ctx context.Context, q *metav1.DiffSnapshotsRequest, _ ...grpc.CallOption) (*metav1.DiffSnapshotsReply, error) {
	out, err := c.exportFake.DiffSnapshots(ctx, q)
	for _, change := range out.GetChanges() {
		change.Lost = change.GetOffset() == lostAt
	}
	return out, err
}

func (c lostFake) ReadSnapshot(ctx context.Context, q *metav1.ReadSnapshotRequest, _ ...grpc.CallOption) (*metav1.ReadSnapshotReply, error) {
	if slices.ContainsFunc(q.GetRanges(), func(r *metav1.Change) bool { return r.GetOffset() <= lostAt && lostAt < r.GetOffset()+r.GetLength() }) {
		return nil, errors.New("read of a lost block")
	}
	return c.exportFake.ReadSnapshot(ctx, q)
}

// TestExportOfLostBlocks: the export fails even if the snapshot's record does not mention the loss.
func TestExportOfLostBlocks(t *testing.T) {
	c, file := newExportFake(), filepath.Join(t.TempDir(), "v.raw")
	x := c.exporter(t, file)
	x.s.Admin = lostFake{c}
	wantFailure(t, x.toFile(t.Context(), false), "4096 bytes at offset 5242880 were lost")

	x = c.exporter(t, file)
	x.s.Admin, x.zeroLost = lostFake{c}, true
	want := slices.Clone(c.data)
	clear(want[lostAt:][:exportBlock])
	wantContent(t, x.toFile(t.Context(), false), file, want)
	if lost := x.out.Lost; *lost.Bytes != exportBlock || !slices.Equal(lost.Ranges, []lostRangeOut{{lostAt, exportBlock}}) {
		t.Errorf("%+v", lost)
	}

	var diff bytes.Buffer
	err := printChanges(&diff, true, changedRanges(t.Context(), x.s, 0, x.m))
	if err != nil || !bytes.Contains(diff.Bytes(), []byte(`{"offset_bytes": 5242880, "length_bytes": 4096, "kind": "data", "lost": true}`)) {
		t.Errorf("%.300s: %v", &diff, err)
	}
}
