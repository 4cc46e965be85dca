package blockstore

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Growth returns the space, in bytes, that a write of the range would still take after the next checkpoint: that of
// the blocks which are unallocated, inherited, or shared with a version. off and length must be multiples of 512 bytes.
// Any goroutine may call it.
func (c *Copyset) Growth(ch layout.ChunkID, off, length uint32) (int64, error) {
	sp, err := extent.NewSpan(off, int(length))
	if err != nil {
		return 0, err
	}
	unshared, err := c.content.Unshared(ch, sp.First, sp.N)
	return int64(sp.N-unshared) * layout.BlockSize, err
}

// GrowthCached is Growth for a caller that must not wait for the disk. It returns false if it would have to, and after
// any error. Growth then has the result.
func (c *Copyset) GrowthCached(ch layout.ChunkID, off, length uint32) (int64, bool) {
	sp, err := extent.NewSpan(off, int(length))
	if err != nil {
		return 0, false
	}
	unshared, ok := c.content.UnsharedCached(ch, sp.First, sp.N)
	return int64(sp.N-unshared) * layout.BlockSize, ok
}
