package image

import (
	"errors"
	"io"
	"math/bits"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Difference is a block in which a version differs from the next newer one, or from the present content.
type Difference struct {
	Chunk   layout.ChunkID
	Block   uint32
	Version uint64
	// Allocated tells whether the version has the block, and CRC is its checksum then.
	Allocated bool
	CRC       uint32
	// Zeroed: the version does not inherit the block. Each such block of the present content is a difference of version 0.
	Zeroed bool
}

// Differences reads the extent maps from their begin, and calls fn for each difference of the given versions, which
// ascend for each volume. It ends when fn returns false. The order is: chunk, 256 KiB of it, newest version first,
// block. Other versions do not count, so replicas that have not swept equally far have the same differences. The Reader
// is of no use afterwards.
func (r *Reader) Differences(versions map[layout.VolumeID][]uint64, fn func(Difference) bool) error {
	r.mu.Lock()
	if !r.closed {
		r.it.First()
		r.changed = r.all
	}
	r.mu.Unlock()
	chains := extent.Chains{Take: func(c extent.Chain) bool { return differences(c, versions[c.Place().Chunk.Volume], fn) }}
	for !chains.Stopped() {
		k, err := r.nextLink()
		if errors.Is(err, io.EOF) {
			chains.End()
			break
		}
		if err != nil {
			return err
		}
		chains.Add(k)
	}
	return nil
}

// nextLink returns a copy of the next leaf.
func (r *Reader) nextLink() (extent.Link, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return extent.Link{}, ErrClosed
	}
	if err := r.nextLeafLocked(); err != nil {
		return extent.Link{}, err
	}
	k := r.link()
	k.Leaf = k.Leaf.Clone(0, 0)
	return k, nil
}

// differences passes the differences at one place to fn.
func differences(c extent.Chain, versions []uint64, fn func(Difference) bool) bool {
	newer, place := c.At(extent.Now), c.Place()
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
			if d.Zeroed = l.Zeroed>>i&1 != 0; d.Allocated {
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
