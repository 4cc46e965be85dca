package snapshot

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/grpc"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// diffFake is a cluster that reports the given changes.
type diffFake struct {
	*exportFake
	changes []*metav1.Change
}

func (l diffFake) DiffSnapshots(context.Context, *metav1.DiffSnapshotsRequest, ...grpc.CallOption) (*metav1.DiffSnapshotsReply, error) {
	return &metav1.DiffSnapshotsReply{Changes: l.changes, Next: uint64(len(l.data))}, nil
}

// TestExportRefusesDisorder: ranges that overlap or descend end the export, and leave no part that a later command could resume.
func TestExportRefusesDisorder(t *testing.T) {
	c := newExportFake()
	for name, second := range map[string]*metav1.Change{
		"inside":      {Offset: 19 << 20, Length: exportBlock, Data: true},
		"overlapping": {Offset: 20<<20 - exportBlock, Length: exportBlock + 512, Data: true},
		"descending":  {Offset: 0, Length: exportBlock, Data: true},
	} {
		x := c.exporter(t, filepath.Join(t.TempDir(), "v.raw"))
		x.s.Admin = diffFake{c, []*metav1.Change{{Offset: 1 << 20, Length: 19 << 20, Data: true}, second}}
		wantFailure(t, x.toStream(t.Context()), "out of order")
		wantFailure(t, x.toFile(t.Context(), false), "out of order")
		if left, _ := filepath.Glob(x.out.File + "*"); len(left) > 0 {
			t.Errorf("%s: %v are left", name, left)
		}
	}
	wantFailure(t, (&streamSink{w: io.Discard, at: 2 * exportBlock}).put(exportBlock, zeroes[:exportBlock]), "out of order")
	wantFailure(t, (&streamSink{w: io.Discard, at: 2 * exportBlock, size: exportBlock}).end(), "out of order")
	wantFailure(t, (&partFile{mark: checkpoint{Done: 2 * exportBlock}}).put(exportBlock, zeroes[:exportBlock]), "out of order")
}

func TestExportFollowsLink(t *testing.T) {
	c, file, link := newExportFake(), filepath.Join(t.TempDir(), "v.raw"), filepath.Join(t.TempDir(), "latest.raw")
	if err := os.Symlink(file, link); err != nil {
		t.Fatal(err)
	}
	wantFailure(t, c.exporter(t, link).toFile(t.Context(), true), "leads to no file")
	if err := os.WriteFile(file, []byte("yesterday"), 0o600); err != nil {
		t.Fatal(err)
	}
	wantFailure(t, c.exporter(t, link).toFile(t.Context(), false), "exists already")
	wantContent(t, c.exporter(t, link).toFile(t.Context(), true), file, c.data)
	if to, err := os.Readlink(link); to != file {
		t.Errorf("the link points to %q: %v", to, err)
	}
}
