package blockstore

import (
	"bytes"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/blockstore/blockstoretest"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestDatesSurvive: a block's date is not changed by writes to its neighbours, checkpoints, restarts, versions or repairs. A block
// from before format 6 keeps the upper bound that it had then.
func TestDatesSurvive(t *testing.T) {
	d := newDisk(t)
	s, err := d.tryOpen(d.fs)
	check(t, err)
	c := create(t, s, 1)

	index := uint64(0)
	block := bytes.Repeat([]byte{1}, layout.BlockSize)
	write := func(first uint32, n int) {
		mustWrite(t, c, chunk0, first*layout.BlockSize, bytes.Repeat(block, n))
		index++
		c.SetApplied(index, 1)
	}
	undated := true
	restart := func() {
		mustCommit(t, s, c.Freeze(nil))
		check(t, s.Close())
		if undated {
			d.downgrade(t, blockstoretest.Undated)
		}
		s, err = d.tryOpen(d.fs)
		check(t, err)
		c, err = s.Copyset(1)
		check(t, err)
	}
	expect := func(block uint32, want ...Instance) {
		t.Helper()
		got, err := c.History().Instances(chunk0, block)
		same := func(a, b Instance) bool {
			return a.Version == b.Version && a.Written == b.Written && a.Exact == b.Exact
		}
		if err != nil || !slices.EqualFunc(got, want, same) {
			t.Errorf("block %d at index %d: %+v, want %+v: %v", block, index, got, want, err)
		}
	}

	write(0, extent.LeafBlocks-1)
	write(1, 1)
	restart()
	expect(0, Instance{Written: 2})
	expect(extent.LeafBlocks - 1)

	undated = false
	for b := range uint32(3) {
		write(2+b, 1)
		restart()
	}
	for _, b := range []uint32{0, 2} {
		check(t, c.Repair(chunk0, b*layout.BlockSize, block))
		restart()
	}
	expect(0, Instance{Written: 2})
	expect(2, Instance{Written: 3, Exact: true})

	check(t, c.History().Take(chunk0.Volume, 7))
	write(2, 1)
	restart()
	expect(2, Instance{Version: 7, Written: 3, Exact: true}, Instance{Written: 6, Exact: true})
	expect(3, Instance{Version: 7, Written: 4, Exact: true}, Instance{Written: 4, Exact: true})
	check(t, s.Close())
}
