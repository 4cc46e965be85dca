package content

import "github.com/ashlar-storage/ashlar/storage/layout"

// Cached reports whether those of the leaves [from, to) of a chunk that exist are in memory. It does not block: while
// the content is locked, it returns false.
func (c *Content) Cached(id layout.ChunkID, from, to uint32) bool {
	if !c.mu.TryRLock() {
		return false
	}
	defer c.mu.RUnlock()
	return c.absentLocked(id, from, to) == to
}

// absentLocked returns the first of the leaves [from, to) that exists but is not in memory, or to. The leaves before it
// are kept in the cache for another round.
func (c *Content) absentLocked(id layout.ChunkID, from, to uint32) uint32 {
	ch := c.mu.Chunks[id]
	for i := from; i < to; i++ {
		if l := ch.Leaf(i); l != nil {
			use(l)
		} else if ch.Has(i) {
			return i
		}
	}
	return to
}

// Preload reads the leaves [from, to) of a chunk into the cache. It gives up after an error, which the change that
// needs the leaf will get too, or if the chunk keeps changing.
func (c *Content) Preload(id layout.ChunkID, from, to uint32) {
	for range loadAttemptsMax + to - from {
		c.mu.RLock()
		from = c.absentLocked(id, from, to)
		if from == to {
			c.mu.RUnlock()
			return
		}
		c.Cache.Preloads.Add(1)
		cached, err := c.loadAndUnlock(id, from)
		if cached {
			from++
		}
		if err != nil || from == to {
			return
		}
	}
}
