package content

import (
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Move points one block of a chunk to its copy at to, in the current content and all versions of the chunk's volume
// that have the block at from. It reports whether there were any. Owner only.
func (c *Content) Move(ch layout.ChunkID, block uint32, from, to extent.Addr) (moved bool, err error) {
	place := extent.LeafID{Chunk: ch, Index: block / extent.LeafBlocks}
	i := block % extent.LeafBlocks
	var chain extent.Chain
	err = c.walk(place).Each(func(k extent.Chain) bool {
		chain = k
		return false
	})
	at := slices.IndexFunc(chain, func(k extent.Link) bool { return k.Leaf.Addr[i] == from })
	if err != nil || at < 0 || chain.Place() != place {
		return false, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.removed {
		return false, ErrRemoved
	}
	var copies [extent.LeafBlocks]extent.Addr
	copies[i] = to
	c.mu.Relocate(chain, chain[at].Leaf, &copies)
	c.File.Retire(1)
	return true, nil
}
