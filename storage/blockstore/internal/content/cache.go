package content

import (
	"sync"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
)

const (
	// CacheMin is the least number of clean leaves for which there is room.
	CacheMin = 8
	// chunksPerSweep bounds for how many chunks a copyset is locked at a time while leaves are evicted.
	chunksPerSweep = 64
)

// Cache bounds the leaves in memory of all contents of a store. Leaves in an overlay do not count and stay.
type Cache struct {
	// budget is the number of clean leaves that may be in memory.
	budget int64
	// all returns the contents, in no order.
	all    func() []*Content
	leaves extentmap.Counters
	// mu lets one goroutine at a time evict; hand is where it goes on.
	mu   sync.Mutex
	hand int
}

// NewCache returns a cache of so many bytes for the contents that all returns.
func NewCache(bytes int64, all func() []*Content) *Cache {
	return &Cache{budget: max(bytes/extent.LeafMemory, CacheMin), all: all}
}

// NewMap returns an empty map whose leaves the cache counts.
func (k *Cache) NewMap() extentmap.Map { return extentmap.New(&k.leaves) }

// Memory returns the memory of the leaves in overlays, and of all leaves, in bytes.
func (k *Cache) Memory() (overlay, all int64) {
	return k.leaves.Overlay.Load() * extent.LeafMemory, k.leaves.Resident.Load() * extent.LeafMemory
}

// Trim evicts clean leaves until the rest fits the budget. It does nothing while another goroutine evicts.
func (k *Cache) Trim() {
	over := func() bool { return k.leaves.Resident.Load()-k.leaves.Overlay.Load() > k.budget }
	if !over() || !k.mu.TryLock() {
		return
	}
	defer k.mu.Unlock()
	all := k.all()
	// Two rounds: the first may only find leaves that were used since the last.
	for range 2 * len(all) {
		k.hand++
		c := all[k.hand%len(all)]
		for at := 0; ; {
			if !over() {
				return
			}
			if at = c.evict(at); at < 0 {
				break
			}
		}
	}
}

// evict evicts the clean leaves of chunksPerSweep chunks that were not used since the last sweep. It returns where to
// go on, or -1 at the end.
func (c *Content) evict(at int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.Sweep(at, chunksPerSweep, c.mu.durable)
}
