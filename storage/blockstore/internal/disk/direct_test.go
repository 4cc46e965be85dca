package disk

import (
	"math/rand/v2"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// TestRecentReads: on disks of any size, most blocks of a hot set count as repeated at their second read, and scattered reads do not.
func TestRecentReads(t *testing.T) {
	for _, c := range []struct{ blocks, hot int }{{1 << 18, 256}, {1 << 25, 1 << 14}, {1 << 31, 1 << 18}} {
		var recent recentReads
		repeated := func(seed uint64, reads int) (n int) {
			rng := rand.New(rand.NewPCG(seed, 0))
			for range reads {
				if recent.repeats(extent.Entry{Addr: extent.Addr(1 + rng.IntN(c.blocks-1))}) {
					n++
				}
			}
			return n
		}
		const reads = 100_000
		if n := repeated(1, reads); n > reads/200 {
			t.Errorf("%d blocks: %d of %d scattered reads count as repeated", c.blocks, n, reads)
		}
		repeated(2, c.hot)
		if n := repeated(2, c.hot); n < c.hot*2/3 {
			t.Errorf("%d blocks: only %d of %d hot ones count as repeated", c.blocks, n, c.hot)
		}
	}
}
