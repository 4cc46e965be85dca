package image

import (
	"math/bits"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Difference is a block in which a version differs from the next newer one, or from the current content.
type Difference struct {
	Chunk   layout.ChunkID
	Block   uint32
	Version uint64
	// Allocated reports whether the version has the block. If so, CRC is its checksum.
	Allocated bool
	CRC       uint32
	// Zeroed means that the version does not inherit the block. Each such block of the current content is reported as a
	// difference of version 0.
	Zeroed bool
}

// Differences reads the extent maps from the start and calls fn for each difference of the given versions, until fn
// returns false. Each volume's versions must be ascending. Differences are ordered by chunk, 256 KiB range, version
// (newest first) and block. Other versions are ignored, so replicas report the same differences however far each has
// swept. The Reader cannot be used afterwards.
func (r *Reader) Differences(versions map[layout.VolumeID][]uint64, fn func(Difference) bool) error {
	r.mu.Lock()
	r.rewindLocked()
	r.mu.Unlock()
	for {
		c, err := r.nextChain()
		if c == nil || !differences(c, versions[c.Place().Chunk.Volume], fn) {
			return err
		}
	}
}

// differences passes the differences at one place to fn.
func differences(c extent.Chain, versions []uint64, fn func(Difference) bool) bool {
	newer := c.At(extent.Now)
	place := c.Place()
	for m := newer.Zeroed; m != 0; m &= m - 1 {
		if !fn(Difference{Chunk: place.Chunk, Block: place.Index*extent.LeafBlocks + uint32(bits.TrailingZeros64(m)), Zeroed: true}) {
			return false
		}
	}
	for _, n := range slices.Backward(versions) {
		l := c.At(n)
		for m := extent.Differing(l, newer); m != 0; m &= m - 1 {
			i := uint32(bits.TrailingZeros64(m))
			d := Difference{Chunk: place.Chunk, Block: place.Index*extent.LeafBlocks + i, Version: n, Allocated: l.Addr[i] != 0}
			d.Zeroed = l.Zeroed>>i&1 != 0
			if d.Allocated {
				d.CRC = l.CRC[i]
			}
			if !fn(d) {
				return false
			}
		}
		newer = l
	}
	return true
}
