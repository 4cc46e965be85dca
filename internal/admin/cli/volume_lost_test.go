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

// lostAt is the offset of the block that is lost. It is between blocks with data, so a read could span it.
const lostAt = 5 << 20

// withLostBlock reports a loss that the snapshot's record does not mention.
type withLostBlock struct{ exportSource }

func (c withLostBlock) DiffSnapshots(ctx context.Context, q *metav1.DiffSnapshotsRequest, _ ...grpc.CallOption) (*metav1.DiffSnapshotsReply, error) {
	out, err := c.exportSource.DiffSnapshots(ctx, q)
	for n, change := range out.GetChanges() {
		end := change.GetOffset() + change.GetLength()
		if change.GetOffset() < lostAt && lostAt < end {
			change.Length = lostAt - change.GetOffset()
			out.Changes = slices.Insert(out.Changes, n+1,
				&metav1.Change{Offset: lostAt, Length: exportBlock, Data: true, Lost: true},
				&metav1.Change{Offset: lostAt + exportBlock, Length: end - lostAt - exportBlock, Data: true})
			break
		}
	}
	return out, err
}

func (c withLostBlock) ReadSnapshot(ctx context.Context, q *metav1.ReadSnapshotRequest, _ ...grpc.CallOption) (*metav1.ReadSnapshotReply, error) {
	if slices.ContainsFunc(q.GetRanges(), func(r *metav1.Change) bool { return r.GetOffset() <= lostAt && lostAt < r.GetOffset()+r.GetLength() }) {
		return nil, errors.New("read of a lost block")
	}
	return c.exportSource.ReadSnapshot(ctx, q)
}

// checkLostBlocks: the export fails even if the snapshot's record does not mention the loss.
func checkLostBlocks(t *testing.T, c exportSource) {
	file := filepath.Join(t.TempDir(), "v.raw")
	x := c.exporter(t, file)
	x.inv.Admin = withLostBlock{c}
	wantFailure(t, x.toFile(t.Context(), false), "4096 bytes at offset 5242880 were lost")

	x = c.exporter(t, file)
	x.inv.Admin = withLostBlock{c}
	x.zeroLost = true
	want := slices.Clone(c.data)
	clear(want[lostAt:][:exportBlock])
	wantContent(t, x.toFile(t.Context(), false), file, want)
	if lost := x.out.Lost; *lost.Bytes != exportBlock || !slices.Equal(lost.Ranges, []lostRangeOut{{lostAt, exportBlock}}) {
		t.Errorf("%+v", lost)
	}

	var diff bytes.Buffer
	err := printChanges(&diff, true, changedRanges(t.Context(), x.inv, 0, x.m))
	if err != nil || !bytes.Contains(diff.Bytes(), []byte(`{"offset_bytes": 5242880, "length_bytes": 4096, "kind": "data", "lost": true}`)) {
		t.Errorf("%.300s: %v", &diff, err)
	}
}
