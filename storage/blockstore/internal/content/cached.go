package content

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// LookupCached is Lookup for a caller that must not wait for the disk. It returns false, and pins nothing, if a leaf is
// not in memory or the content is removed. It also does so if the lock is taken, because its holder may be reading the
// index.
func (c *Content) LookupCached(id layout.ChunkID, first uint32, ents []extent.Entry) (slot int, ok bool) {
	if !c.mu.TryRLock() {
		return -1, false
	}
	defer c.mu.RUnlock()
	slot, _, err := c.fillLocked(id, first, ents)
	ok = slot >= 0 && err == nil
	if ok { // a miss is counted by the Lookup that follows
		c.Cache.count(true)
	}
	return slot, ok
}
