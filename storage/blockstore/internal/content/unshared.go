package content

import (
	"math/bits"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Unshared returns how many of n blocks of a chunk, starting at first, only the current content has. Overwriting them
// frees them. It may read the index.
func (c *Content) Unshared(id layout.ChunkID, first, n uint32) (count uint32, err error) {
	for end := first + n; first < end; {
		i, mask, next := leafPart(first, end)
		c.mu.RLock()
		blocks, ok := c.unsharedLocked(id, i)
		live := c.mu.Live(id.Volume)
		c.mu.RUnlock()
		if !ok {
			l, at, slot, err := c.Peek(id, i)
			if err != nil {
				return 0, err
			}
			if l != nil {
				c.Unpin(slot)
			}
			if l != nil && at == i {
				blocks = unshared(l, live)
			}
		}
		count += uint32(bits.OnesCount64(blocks & mask))
		first = next
	}
	return count, nil
}

// UnsharedCached is Unshared for a caller that must not wait for the disk. It returns false if a leaf is not in memory
// or the lock is taken.
func (c *Content) UnsharedCached(id layout.ChunkID, first, n uint32) (count uint32, ok bool) {
	if !c.mu.TryRLock() {
		return 0, false
	}
	defer c.mu.RUnlock()
	for end := first + n; first < end; {
		i, mask, next := leafPart(first, end)
		blocks, ok := c.unsharedLocked(id, i)
		if !ok {
			return 0, false
		}
		count += uint32(bits.OnesCount64(blocks & mask))
		first = next
	}
	return count, true
}

// leafPart returns the leaf of block first, the mask of its blocks from first up to end, and the block after those.
func leafPart(first, end uint32) (leaf uint32, mask uint64, next uint32) {
	leaf = first / extent.LeafBlocks
	next = min(end, (leaf+1)*extent.LeafBlocks)
	return leaf, ^uint64(0) >> (extent.LeafBlocks - (next - first)) << (first % extent.LeafBlocks), next
}

// unsharedLocked returns the mask of the unshared blocks in leaf i of a chunk. It returns false if the leaf is not in
// memory, or the content is removed.
func (c *Content) unsharedLocked(id layout.ChunkID, i uint32) (mask uint64, ok bool) {
	if c.mu.removed {
		return 0, false
	}
	ch := c.mu.Chunks[id]
	switch l := ch.Leaf(i); {
	case l == nil:
		return 0, !ch.Has(i)
	case c.mu.Versions[id.Volume].End(l) != 0:
		return 0, true
	default:
		return unshared(l, c.mu.Live(id.Volume)), true
	}
}

// unshared returns the mask of the blocks in a leaf of the current content that no version has.
func unshared(l *extent.Leaf, live extent.Versions) uint64 {
	if l.Born < live.Newest() {
		return 0
	}
	return l.Own()
}
