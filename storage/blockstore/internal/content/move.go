package content

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Relocate points blocks of a chunk to their copies, in the current content and all versions of the chunk's volume
// that have them. It reports which ones they still had. The caller must have pinned the blocks since it found them.
// Owner only.
func (c *Content) Relocate(ch layout.ChunkID, moves []extent.Move) (moved []bool, err error) {
	moved = make([]bool, len(moves))
	byLeaf := map[uint32][]extent.Move{}
	first, last := ^uint32(0), uint32(0)
	seen := make(map[extent.Addr]bool, len(moves))
	for _, m := range moves {
		if seen[m.From.Addr] { // a walk that a checkpoint overtakes may find a block twice
			continue
		}
		seen[m.From.Addr] = true
		leaf := m.Block / extent.LeafBlocks
		byLeaf[leaf] = append(byLeaf[leaf], m)
		first, last = min(first, leaf), max(last, leaf)
	}

	c.mu.RLock()
	w := newChunkWalk(c.sourceLocked(ch.Volume), extent.LeafID{Chunk: ch, Index: first})
	c.mu.RUnlock()
	var chains []extent.Chain
	err = w.Each(func(k extent.Chain) bool {
		if len(byLeaf[k.Place().Index]) > 0 {
			chains = append(chains, k)
		}
		return k.Place().Index < last
	})
	if err != nil {
		return moved, err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.removed {
		return moved, nil
	}
	used := make(map[extent.Addr]bool, len(moves))
	for _, k := range chains {
		for _, m := range c.mu.Relocate(k, byLeaf[k.Place().Index]) {
			used[m.To] = true
		}
	}
	c.File.Retire(uint64(len(used)))
	for i, m := range moves {
		moved[i] = used[m.To]
	}
	return moved, nil
}

// PinChunk returns a walk over the places of a chunk, from a leaf on, and pins all blocks that it can find. The caller
// must pass the slot to Unpin. Leaves whose Seq is above durable have changed since the last checkpoint.
func (c *Content) PinChunk(from extent.LeafID) (w *Walk, durable uint64, slot int, err error) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.mu.removed {
		return nil, 0, 0, ErrRemoved
	}
	return newChunkWalk(c.sourceLocked(from.Chunk.Volume), from), c.mu.durable, c.pin(), nil
}
