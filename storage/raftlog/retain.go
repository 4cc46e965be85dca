package raftlog

import (
	"math"
	"slices"
)

// Retain sets whether the group's entries are kept on purpose, however long the log gets. Compaction stops at the first
// segment that has such an entry. It neither rewrites the entry nor reports the copyset as pinning. The setting is not
// stored.
func (g *Group) Retain(on bool) {
	if g.retained.Swap(on) != on && on {
		g.log.summaryDue.Store(true)
	}
}

// Span returns the size of the segments that the group's entries keep from being freed, in bytes: the oldest one with
// an entry of the group, and all later ones.
func (g *Group) Span() int64 {
	oldest := g.oldestSegment()
	l := g.log
	l.kept.RLock()
	defer l.kept.RUnlock()
	n := int64(0)
	for _, s := range slices.Backward(l.kept.segments) {
		if s.number < oldest {
			break
		}
		n += s.size
	}
	return n
}

// oldestSegment returns the number of the oldest segment with an entry of the group, or math.MaxUint64.
func (g *Group) oldestSegment() uint64 {
	g.mu.RLock()
	defer g.mu.RUnlock()
	oldest := uint64(math.MaxUint64)
	for i := range g.mu.slots {
		s := &g.mu.slots[i]
		oldest = min(oldest, s.seg.number)
		if !s.moved() { // the rest are in ascending segment order
			break
		}
	}
	return oldest
}

// retainedIn reports whether s, the oldest segment with entries, has retained ones.
func retainedIn(s *segment, groups []*Group) bool {
	return slices.ContainsFunc(groups, func(g *Group) bool { return g.retained.Load() && g.oldestSegment() == s.number })
}
