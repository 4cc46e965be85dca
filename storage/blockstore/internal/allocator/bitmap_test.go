package allocator

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// TestReserveAll: the allocator has exactly the other blocks, and finds all long runs of them at any alignment.
func TestReserveAll(t *testing.T) {
	const least = 2 * wordBlocks
	rng := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		size := extent.Addr(2000 + rng.IntN(200))
		used := NewBitmap(size)
		var long []extent.Run
		for b, inUse := extent.Addr(0), rng.IntN(2) == 0; b < size; inUse = !inUse {
			r := extent.Run{Start: b, N: uint32(min(1+rng.IntN(2*least), int(size-b)))}
			b += extent.Addr(r.N)
			if !inUse {
				if r.N >= least {
					long = append(long, r)
				}
				continue
			}
			_, first := used.Claim([]extent.Run{r}, size)
			_, again := used.Claim([]extent.Run{{Start: b - 1, N: 1}}, size)
			if !first || again {
				t.Fatalf("claiming %v: %v, and again: %v", r, first, again)
			}
		}
		var a Allocator
		a.Extend(size)
		a.ReserveAll(used)
		a.MarkHoles(least)
		n := a.Counts()
		if err := Check(&a); err != nil || n.Used != int64(used.Count()) || n.Used+n.Free+n.Holes != n.File || !slices.Equal(a.Holes(), long) {
			t.Fatalf("%v; %+v; holes %v, want %v", err, n, a.Holes(), long)
		}
	}
}
