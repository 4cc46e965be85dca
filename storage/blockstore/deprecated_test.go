package blockstore

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestDeprecatedVersions uses the version methods of the first release. DeleteVersion has to free all blocks before it returns, also
// if that takes several steps of History.Sweep.
func TestDeprecatedVersions(t *testing.T) {
	s := newDisk(t).open(t)
	c := create(t, s, 1)
	const chunks = SweepLeaves + 1 // with one leaf each
	before, after := pattern(1, layout.BlockSize), pattern(2, layout.BlockSize)
	writeAll := func(data []byte) {
		for i := range uint32(chunks) {
			mustWrite(t, c, layout.ChunkID{Volume: 1, Index: i}, 0, data)
		}
	}
	versionBytes := func() int64 {
		mustCommit(t, s, c.Freeze(nil))
		return s.Space().Volumes[1].Versions
	}
	writeAll(before)
	if err := c.TakeVersion(1, 5); err != nil {
		t.Fatal(err)
	}
	writeAll(after)
	if got := c.Versions(1); !slices.Equal(got, []uint64{5}) || versionBytes() != chunks*layout.BlockSize {
		t.Fatalf("versions %v with %d bytes", got, versionBytes())
	}

	first := layout.ChunkID{Volume: 1}
	if err := c.RepairVersion(5, first, 0, before); err != nil {
		t.Error(err)
	}
	got := make([]byte, layout.BlockSize)
	if _, err := c.ReadVersion(5, first, 0, got, nil); err != nil || !bytes.Equal(got, before) {
		t.Errorf("version 5 has other data: %v", err)
	}

	if err := c.DeleteVersion(1, 5); err != nil {
		t.Fatal(err)
	}
	if len(c.Versions(1)) != 0 || len(c.History().Unswept()) != 0 || versionBytes() != 0 {
		t.Errorf("after the deletion: versions %v with %d bytes, unswept %v", c.Versions(1), versionBytes(), c.History().Unswept())
	}
	if err := c.DeleteVersion(1, 5); !errors.Is(err, ErrNoVersion) {
		t.Errorf("second deletion: %v", err)
	}
	mustRead(t, c, first, 0, after)
}
