package blockstore

import (
	"math/rand/v2"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestGrowth: Growth predicts what each write adds to the used space, among versions, clones, rollbacks and discards,
// whether the extent maps are in memory or not.
func TestGrowth(t *testing.T) {
	const sectors = 3 * 256 << 10 / 512 // three leaves
	s := newDisk(t).open(t)
	c := create(t, s, 1)
	rng := rand.New(rand.NewPCG(1, 2))
	var version uint64
	var hits, misses, overwrites int
	for step := range 1500 {
		ch := layout.ChunkID{Volume: layout.VolumeID(1 + rng.IntN(2))}
		first := rng.IntN(sectors)
		off, length := uint32(first*512), uint32((1+rng.IntN(sectors-first))*512)
		switch n := rng.IntN(40); {
		case n == 0:
			version++
			check(t, c.History().Take(1, version))
		case n == 1 && len(c.History().Of(1)) > 0: // a rollback of volume 1, or a clone of it
			version++
			check(t, c.History().Rebase(ch.Volume, version, layout.Base{Volume: 1, Version: c.History().Of(1)[0]}))
		case n == 2 && len(c.History().Of(1)) > 1: // the oldest is the base
			all := c.History().Of(1)
			check(t, c.History().Drop(1, all[1+rng.IntN(len(all)-1)]))
		case n == 3 && len(c.History().Unswept()) > 0:
			check(t, c.History().Sweep(c.History().Unswept()[0], SweepLeaves))
		case n < 8:
			check(t, c.Discard(ch, off, length))
		case n < 14:
			mustCommit(t, s, c.Freeze(nil)) // it empties the cache
		default:
			cached, hit := c.GrowthCached(ch, off, length)
			growth, err := c.Growth(ch, off, length)
			check(t, err)
			before := s.Usage().Used
			mustWrite(t, c, ch, off, make([]byte, length))
			if grown := s.Usage().Used - before; growth != grown || hit && cached != grown {
				t.Fatalf("step %d: %d bytes were added; predicted %d, and from memory %d, %t", step, grown, growth, cached, hit)
			}
			if hit {
				hits++
			} else {
				misses++
			}
			if growth == 0 {
				overwrites++
			}
		}
	}
	if min(hits, misses, overwrites) < 20 {
		t.Errorf("%d hits, %d misses, %d overwrites", hits, misses, overwrites)
	}
}
