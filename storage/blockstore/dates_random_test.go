package blockstore

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/blockstore/blockstoretest"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestDatesAreNeverEarly: through all formats, with lost checkpoints, versions and repairs, no block has a date before its last
// write, and an exact date is that write.
func TestDatesAreNeverEarly(t *testing.T) {
	const blocks = 96
	for seed := range uint64(3) {
		rng := rand.New(rand.NewPCG(seed, 1))
		d := newDisk(t)
		s, err := d.tryOpen(d.fs)
		check(t, err)
		c := create(t, s, 1)
		mustCommit(t, s, c.Freeze(nil))
		block := bytes.Repeat([]byte{1}, layout.BlockSize)
		var written, saved [blocks]uint64
		versions := map[uint64][blocks]uint64{}
		var index, savedIndex uint64
		// The store has each of these formats until its next restart.
		formats := []uint16{blockstoretest.Untracked, blockstoretest.Untracked, blockstoretest.Undated, blockstoretest.Undated}

		for range 400 {
			b := rng.Uint32N(blocks)
			switch op := rng.IntN(100); {
			case op < 60:
				n := min(1+rng.Uint32N(1+63*uint32(op/55)), blocks-b)
				mustWrite(t, c, chunk0, b*layout.BlockSize, bytes.Repeat(block, int(n)))
				index++
				for i := range n {
					written[b+i] = index
				}
			case op < 65:
				check(t, c.Discard(chunk0, b*layout.BlockSize, layout.BlockSize))
				index++
				written[b] = 0
			case op < 75:
				check(t, c.Repair(chunk0, b*layout.BlockSize, block))
			case op < 77:
				index++
				check(t, c.History().Take(chunk0.Volume, index))
				versions[index] = written
			case op < 90:
				mustCommit(t, s, c.Freeze(nil))
				saved, savedIndex = written, index
			case op >= 96:
				check(t, s.Close())
				if len(formats) > 0 {
					d.downgrade(t, formats[0])
					formats = formats[1:]
				}
				s, err = d.tryOpen(d.fs)
				check(t, err)
				c, err = s.Copyset(1)
				check(t, err)
				written, index = saved, savedIndex
				for n := range versions {
					if n > index {
						delete(versions, n)
					}
				}
			}
			c.SetApplied(index, 1)

			for b := range uint32(blocks) {
				all, err := c.History().Instances(chunk0, b)
				check(t, err)
				for _, in := range all {
					want := written[b]
					if in.Version != 0 {
						want = versions[in.Version][b]
					}
					if want == 0 || in.Written < want || in.Exact && in.Written != want {
						t.Fatalf("seed %d, block %d, written at %d: %+v", seed, b, want, in)
					}
				}
			}
		}
		check(t, s.Close())
	}
}
