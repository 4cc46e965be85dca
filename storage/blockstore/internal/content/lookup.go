package content

import (
	"math/bits"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// loadAttemptsMax is how many times a reader tries to get all its leaves into memory before it loads them under the
// lock.
const loadAttemptsMax = 8

// absent identifies a leaf that a reader needs and that is not in memory, in the chunk itself or in its base.
type absent struct {
	leaf uint32
	base layout.Base
}

// Lookup fills ents with a consistent view of the entries for consecutive blocks of a chunk, including inherited ones,
// and pins the blocks. The caller must pass the returned slot to Unpin after reading them.
func (c *Content) Lookup(id layout.ChunkID, first uint32, ents []extent.Entry) (slot int, err error) {
	for attempt := range loadAttemptsMax + 2*(len(ents)/extent.LeafBlocks) {
		c.mu.RLock()
		slot, missing, err := c.fillLocked(id, first, ents)
		if attempt == 0 && err == nil {
			c.Cache.count(slot >= 0)
		}
		if slot >= 0 || err != nil {
			c.mu.RUnlock()
			return slot, err
		}
		if missing.base.Is() {
			load := c.loadBaseLocked(missing.base, id.Index, missing.leaf)
			c.mu.RUnlock()
			if err := load(); err != nil {
				return -1, err
			}
			continue
		}
		if _, err := c.loadAndUnlock(id, missing.leaf); err != nil {
			return -1, err
		}
	}
	return c.lookupSlow(id, first, ents)
}

// lookupSlow is Lookup for a reader whose leaves were repeatedly evicted or changed. It reads the index under the lock,
// which guarantees progress.
func (c *Content) lookupSlow(id layout.ChunkID, first uint32, ents []extent.Entry) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		slot, missing, err := c.fillLocked(id, first, ents)
		if slot >= 0 || err != nil {
			return slot, err
		}
		if missing.base.Is() {
			l, err := c.readBaseLocked(missing.base, id.Index, missing.leaf)()
			if err != nil {
				return -1, err
			}
			c.mu.SetBaseLeaf(missing.base, id.Index, missing.leaf, l)
			continue
		}
		l, err := c.Index.Leaf(c.mu.record.Incarnation, extent.LeafID{Chunk: id, Index: missing.leaf})
		if err != nil {
			return -1, err
		}
		c.insertLocked(c.mu.Chunks[id], missing.leaf, l)
	}
}

// loadAndUnlock releases the shared lock, under which leaf i of a chunk was found absent, and reads the leaf from the
// index into the cache.
func (c *Content) loadAndUnlock(id layout.ChunkID, i uint32) (cached bool, err error) {
	ch := c.mu.Chunks[id]
	inc := c.mu.record.Incarnation
	changes := ch.Changes
	c.mu.RUnlock()
	l, err := c.Index.Leaf(inc, extent.LeafID{Chunk: id, Index: i})
	if err != nil {
		return false, err
	}
	cached = c.insert(ch, changes, i, l)
	c.Cache.Trim()
	return cached, nil
}

// insert caches a leaf that was read from the index. It returns false if ch.Changes no longer equals changes, in which
// case the leaf may be stale.
func (c *Content) insert(ch *extentmap.Chunk, changes uint64, i uint32, l *extent.Leaf) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	current := c.mu.Chunks[ch.ID()] == ch && ch.Changes == changes
	if current && ch.Leaf(i) == nil {
		c.insertLocked(ch, i, l)
	}
	return current
}

// insertLocked caches a leaf that was read from the index. l is nil if the index has no such leaf.
func (c *Content) insertLocked(ch *extentmap.Chunk, i uint32, l *extent.Leaf) {
	if l == nil {
		l = new(extent.Leaf)
	}
	l.Used.Store(true)
	c.mu.SetLeaf(ch, i, l)
}

// fillLocked fills ents, pins the blocks and returns the slot. If a leaf is not in memory, it returns -1 and that leaf.
func (c *Content) fillLocked(id layout.ChunkID, first uint32, ents []extent.Entry) (slot int, missing absent, err error) {
	if c.mu.removed {
		return -1, missing, ErrRemoved
	}
	ch := c.mu.Chunks[id]
	versions := c.mu.Versions[id.Volume]
	for len(ents) > 0 {
		i, b := first/extent.LeafBlocks, first%extent.LeafBlocks
		part := ents[:min(extent.LeafBlocks-int(b), len(ents))]
		first += uint32(len(part))
		ents = ents[len(part):]
		inherited := ^uint64(0) >> (extent.LeafBlocks - len(part))
		switch l := ch.Leaf(i); {
		case l == nil && ch.Has(i):
			return -1, absent{leaf: i}, nil
		case l == nil || versions.End(use(l)) != 0:
			clear(part)
		default:
			for k := range part {
				part[k] = extent.Entry{Addr: l.Addr[int(b)+k], CRC: l.CRC[int(b)+k]}
			}
			inherited &= l.Inherited() >> b
		}
		if inherited == 0 || !versions.Base.Is() {
			continue
		}
		l := c.mu.Bases.Leaf(versions.Base, id.Index, i)
		if l == nil {
			return -1, absent{i, versions.Base}, nil
		}
		for use(l); inherited != 0; inherited &= inherited - 1 {
			k := uint32(bits.TrailingZeros64(inherited))
			part[k] = l.Entry(b + k)
			part[k].Inherited = true
		}
	}
	return c.pin(), missing, nil
}

// use keeps a leaf in the cache for another round.
func use(l *extent.Leaf) *extent.Leaf {
	if !l.Used.Load() {
		l.Used.Store(true)
	}
	return l
}

// Peek returns a copy of the first leaf at or after from, and its number, and pins its blocks in slot. It returns nil
// if there is none. The leaf has only the volume's own blocks and may be empty. Unlike Lookup, Peek does not cache the
// leaf, so that a scan does not evict the leaves in use.
func (c *Content) Peek(id layout.ChunkID, from uint32) (l *extent.Leaf, at uint32, slot int, err error) {
	var read *extent.Leaf // leaf at of chunk was, read from the index when was.Changes equaled changes
	var was *extentmap.Chunk
	var changes uint64
	for try := 0; ; try++ {
		c.mu.RLock()
		if c.mu.removed {
			c.mu.RUnlock()
			return nil, 0, 0, ErrRemoved
		}
		ch := c.mu.Chunks[id]
		i, ok := ch.Next(from)
		if !ok {
			c.mu.RUnlock()
			return nil, 0, 0, nil
		}
		found := ch.Leaf(i)
		if found == nil && read != nil && ch == was && ch.Changes == changes && i == at {
			found = read
		}
		if found == nil && try >= loadAttemptsMax {
			if found, err = c.Index.Leaf(c.mu.record.Incarnation, extent.LeafID{Chunk: id, Index: i}); found == nil && err == nil {
				found = new(extent.Leaf)
			}
		}
		if found != nil {
			l = found.Clone(found.Gen, found.Seq)
			if c.mu.Versions[id.Volume].End(l) != 0 {
				l = new(extent.Leaf)
			}
			slot = c.pin()
		}
		was = ch
		changes = ch.Changes
		at = i
		inc := c.mu.record.Incarnation
		c.mu.RUnlock()
		if l != nil || err != nil {
			return l, at, slot, err
		}
		if read, err = c.Index.Leaf(inc, extent.LeafID{Chunk: id, Index: at}); err != nil {
			return nil, 0, 0, err
		}
	}
}

// Changes returns a number that differs after each change to the chunk, or 0 if the chunk has no blocks.
func (c *Content) Changes(id layout.ChunkID) uint64 {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if ch := c.mu.Chunks[id]; ch != nil {
		return ch.Changes
	}
	return 0
}
