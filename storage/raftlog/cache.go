package raftlog

import (
	"sync/atomic"

	"go.etcd.io/raft/v3/raftpb"
)

const (
	// entryOverhead is the memory that a cached entry uses in addition to its payload, in bytes.
	entryOverhead = 160
	// ringSlack is the number of references that the cache's queue may hold beyond twice the number of cached entries.
	ringSlack = 1024
)

// cache bounds the entries that groups keep in memory. It is a queue of references in append order; the entries
// themselves are in the groups' slots. Except for the two counters, only the log writer uses it.
type cache struct {
	limit int64
	bytes atomic.Int64
	count atomic.Int64

	queue []cacheRef
	head  int
	// dropped are the extents of the sideloaded entries that groups have dropped, until releaseTails takes them.
	dropped []Extent
}

// cacheRef identifies an entry by its location. It is stale if the slot for index now points elsewhere.
type cacheRef struct {
	group *Group
	index uint64
	seg   *segment
	off   uint32
}

func entryCharge(payload int) int64 { return int64(payload) + entryOverhead }

// admit charges an entry to the cache and reports whether the slot may keep it. The caller must call evict once no
// group is locked.
func (c *cache) admit(g *Group, e *raftpb.Entry, s *slot) bool {
	charge := entryCharge(s.full())
	if charge > c.limit {
		return false
	}
	c.bytes.Add(charge)
	c.count.Add(1)
	c.queue = append(c.queue, cacheRef{group: g, index: e.GetIndex(), seg: s.seg, off: s.off})
	return true
}

// forget removes a slot's entry from the cache.
func (c *cache) forget(s *slot) {
	if s.entry != nil {
		s.entry = nil
		c.bytes.Add(-entryCharge(s.full()))
		c.count.Add(-1)
	}
}

// evict drops the oldest entries until the cache is within its limit, and prunes stale references.
func (c *cache) evict() {
	for c.head < len(c.queue) && c.bytes.Load() > c.limit {
		r := c.queue[c.head]
		c.queue[c.head] = cacheRef{}
		c.head++
		r.group.evict(r, c)
	}
	if c.head > len(c.queue)/2 {
		n := copy(c.queue, c.queue[c.head:])
		clear(c.queue[n:])
		c.queue = c.queue[:n]
		c.head = 0
	}
	if int64(len(c.queue)-c.head) > 2*c.count.Load()+ringSlack {
		live := c.queue[:0]
		for _, r := range c.queue[c.head:] {
			if r.group.holds(r) {
				live = append(live, r)
			}
		}
		clear(c.queue[len(live):])
		c.queue = live
		c.head = 0
	}
}

// slotOfLocked returns the slot that r refers to, or nil if r is stale.
func (g *Group) slotOfLocked(r cacheRef) *slot {
	if r.index <= g.mu.trunc || r.index > g.lastLocked() {
		return nil
	}
	s := &g.mu.slots[r.index-g.mu.trunc-1]
	if s.seg != r.seg || s.off != r.off || s.entry == nil {
		return nil
	}
	return s
}

// Evict removes the entries in [lo, hi) from the cache, so that the log no longer refers to their data. Later calls of
// Entries read them from the disk.
func (g *Group) Evict(lo, hi uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for i := max(lo, g.mu.trunc+1); i < hi && i <= g.lastLocked(); i++ {
		g.log.cache.forget(&g.mu.slots[i-g.mu.trunc-1])
	}
}

func (g *Group) evict(r cacheRef, c *cache) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if s := g.slotOfLocked(r); s != nil {
		c.forget(s)
	}
}

func (g *Group) holds(r cacheRef) bool {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.slotOfLocked(r) != nil
}
