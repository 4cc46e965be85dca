package blockstore

import (
	"math"
	"runtime"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestPreload: announced writes do not read the index, although the cache is full of other leaves.
func TestPreload(t *testing.T) {
	const chunks, cached, depth = 1600, 512, 100
	for _, writers := range []int{1, 0} { // without goroutines, and with them
		d := newDisk(t)
		d.opts.FlushWriters = writers
		d.opts.CacheSize = cached * extent.LeafMemory
		s := d.open(t)
		c := create(t, s, 1)
		data := pattern(1, layout.BlockSize)
		chunk := func(i int) layout.ChunkID { return layout.ChunkID{Volume: 1, Index: uint32(i)} }
		for i := range chunks {
			mustWrite(t, c, chunk(i), 0, data)
		}
		mustCommit(t, s, c.Freeze(nil))
		_, s = d.restart(t, false)
		c = mustCopyset(t, s, 1)
		for i := range chunks / 2 {
			mustRead(t, c, chunk(i), 0, data)
		}
		before := s.MapCache()
		for first := chunks / 2; first+depth <= chunks; first += depth {
			for i := first; i < first+depth; i++ {
				c.Preload(chunk(i), 512, layout.BlockSize)
				for end := time.Now().Add(time.Minute); !c.content.Cached(chunk(i), 0, 1) && time.Now().Before(end); {
					runtime.Gosched()
				}
			}
			for i := first; i < first+depth; i++ {
				mustWrite(t, c, chunk(i), layout.BlockSize, data)
			}
		}
		const writes = chunks / 2 / depth * depth
		n := s.MapCache()
		if before.Misses != chunks/2 || n.Misses != before.Misses || n.Preloads != writes || n.Hits != writes || n.Size > n.Limit {
			t.Errorf("%d writers: %+v after the reads, %+v after %d writes", writers, before, n, writes)
		}
		c.Preload(chunk(0), math.MaxUint32, math.MaxUint32)
		check(t, s.Remove(1))
		c.Preload(chunk(1), 0, math.MaxUint32)
	}
}
