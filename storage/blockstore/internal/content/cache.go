package content

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
)

const (
	// CacheMin is the minimum capacity of the cache, in clean leaves.
	CacheMin = 8
	// chunksPerSweep bounds the chunks that eviction visits while it holds a copyset's lock.
	chunksPerSweep = 64
	// listEntryMemory is the approximate memory use of an entry of a change list in bytes, including its part of a batch.
	listEntryMemory = 96
)

// Cache bounds the leaves that all contents of a store keep in memory. Leaves in an overlay are neither counted nor
// evicted.
type Cache struct {
	// budget is the number of clean leaves that may be in memory.
	budget int64
	// all returns the contents, in no particular order.
	all    func() []*Content
	leaves extentmap.Counters
	// Hits and Misses count the lookups and changes that did and did not find all their leaves in memory. Preloads
	// counts the leaves that Preload read.
	Hits, Misses, Preloads atomic.Uint64
	// mu lets one goroutine at a time evict. The clock hand is at chunk at of round[0]; round has the contents that it
	// has yet to pass. A leaf thus stays for a whole round after it was used.
	mu    sync.Mutex
	round []*Content
	at    int
}

func (k *Cache) count(hit bool) {
	if hit {
		k.Hits.Add(1)
	} else {
		k.Misses.Add(1)
	}
}

// NewCache returns a cache of the given size for the contents that all returns.
func NewCache(bytes int64, all func() []*Content) *Cache {
	return &Cache{budget: max(bytes/extent.LeafMemory, CacheMin), all: all}
}

// NewMap returns an empty map whose leaves the cache counts.
func (k *Cache) NewMap() extentmap.Map { return extentmap.New(&k.leaves) }

// Memory returns the memory of the overlays, and of all leaves, in bytes.
func (k *Cache) Memory() (overlay, all int64) {
	overlay = k.leaves.Overlay.Load()*extent.LeafMemory + k.leaves.ListEntries.Load()*listEntryMemory
	return overlay, k.leaves.Resident.Load() * extent.LeafMemory
}

// Trim evicts clean leaves until the rest fits the budget. It does nothing while another goroutine evicts.
func (k *Cache) Trim() {
	over := func() bool { return k.leaves.Resident.Load()-k.leaves.Overlay.Load() > k.budget }
	if !over() || !k.mu.TryLock() {
		return
	}
	defer k.mu.Unlock()
	for rounds := 0; over(); {
		if len(k.round) == 0 {
			// Two whole rounds, because the first may find only recently used leaves.
			rounds++
			if rounds > 2 {
				return
			}
			k.round = k.all()
			slices.SortFunc(k.round, func(a, b *Content) int { return cmp.Compare(a.ID, b.ID) })
		} else {
			k.at = k.round[0].evict(k.at)
			if k.at < 0 {
				k.round[0] = nil
				k.round = k.round[1:]
				k.at = 0
			}
		}
	}
}

// evict evicts the clean leaves of up to chunksPerSweep chunks that were not used since its last pass. It returns the
// position at which to continue, or -1 at the end.
func (c *Content) evict(at int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.Sweep(at, chunksPerSweep, c.mu.durable)
}
