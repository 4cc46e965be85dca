package extentmap

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Cache holds the leaves of a map that are in memory.
type Cache struct {
	// Cached lists the chunks that have a leaf in memory.
	Cached []*Chunk
	// Bases has the leaves of bases.
	Bases    Bases
	counters *Counters
}

// SetLeaf caches leaf i of ch, or evicts it if l is nil.
func (c *Cache) SetLeaf(ch *Chunk, i uint32, l *extent.Leaf) {
	old := ch.Leaf(i)
	switch {
	case old == nil && l != nil:
		if ch.resident == 0 {
			ch.slot = len(c.Cached)
			c.Cached = append(c.Cached, ch)
		}
		if n := int(i) + 1; n > len(ch.leaves) {
			ch.leaves = append(ch.leaves, make([]*extent.Leaf, max(n, 64*len(ch.present))-len(ch.leaves))...)
		}
		ch.resident++
		c.counters.Resident.Add(1)
	case old != nil && l == nil:
		ch.resident--
		c.counters.Resident.Add(-1)
	case old == nil:
		return
	}
	ch.leaves[i] = l
	if ch.resident == 0 {
		c.uncache(ch)
	}
}

// uncache takes a chunk out of Cached.
func (c *Cache) uncache(ch *Chunk) {
	k := len(c.Cached) - 1
	last := c.Cached[k]
	c.Cached[ch.slot] = last
	last.slot = ch.slot
	c.Cached[k] = nil
	c.Cached = c.Cached[:k]
	ch.leaves = nil
	if ch.version != 0 {
		delete(c.Bases, baseChunk{layout.Base{Volume: ch.id.Volume, Version: ch.version}, ch.id.Index})
	}
}

// Sweep evicts clean leaves of at most n chunks, starting at Cached[at]. A leaf is evicted if it is durable and was not
// used since the last sweep. Sweep returns the position at which to continue, or -1 at the end.
func (c *Cache) Sweep(at, n int, durable uint64) int {
	for ; n > 0; n-- {
		if at >= len(c.Cached) {
			return -1
		}
		ch := c.Cached[at]
		for i, l := range ch.leaves {
			if l == nil || l.Seq > durable || l.Used.Swap(false) {
				continue
			}
			c.SetLeaf(ch, uint32(i), nil)
		}
		if ch.resident > 0 {
			at++
		}
	}
	return at
}

// baseChunk names a chunk of a base.
type baseChunk struct {
	base  layout.Base
	chunk uint32
}

// Bases caches leaves of bases, each including the blocks that it inherits in turn. A reader thus needs one leaf at any
// depth, and all clones of a version share it. The chunks are also in Cache.Cached, and are evicted like any other.
type Bases map[baseChunk]*Chunk

// Leaf returns leaf i of a chunk of a base, nil if it is not in memory.
func (b Bases) Leaf(base layout.Base, chunk, i uint32) *extent.Leaf {
	return b[baseChunk{base, chunk}].Leaf(i)
}

// SetBaseLeaf puts leaf i of a chunk of a base into memory.
func (c *Cache) SetBaseLeaf(base layout.Base, chunk, i uint32, l *extent.Leaf) {
	k := baseChunk{base, chunk}
	if c.Bases == nil {
		c.Bases = Bases{}
	}
	if c.Bases[k] == nil {
		c.Bases[k] = &Chunk{id: layout.ChunkID{Volume: base.Volume, Index: chunk}, version: base.Version}
	}
	c.SetLeaf(c.Bases[k], i, l)
}

// forgetBases evicts the selected chunks of bases.
func (c *Cache) forgetBases(which func(baseChunk) bool) {
	for k, ch := range c.Bases {
		if which(k) {
			c.counters.Resident.Add(-int64(ch.resident))
			c.uncache(ch)
		}
	}
}
