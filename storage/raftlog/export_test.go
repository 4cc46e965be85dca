package raftlog

import "github.com/ashlar-storage/ashlar/storage/layout"

// Copyset returns the group's copyset.
func (g *Group) Copyset() layout.CopysetID { return g.id }

// length returns the number of entries.
func (g *Group) length() int {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return len(g.mu.slots)
}

// detailedUsage is Usage with what only the tests of this package look at.
type detailedUsage struct {
	Usage
	// Oldest is the number of the oldest segment.
	Oldest uint64
	// Pinning are the copysets with entries in the oldest segment, ascending; empty if there is just one segment.
	Pinning []layout.CopysetID
	// Entries is the number of entries in all logs; CachedEntries and CachedBytes are those held in memory.
	Entries, CachedEntries int
	CachedBytes            int64
	// Failed is the *FailedError if the log has failed, and otherwise nil.
	Failed error
}

func (l *Log) detailedUsage() detailedUsage {
	u := detailedUsage{Usage: l.Usage(), CachedEntries: int(l.cache.count.Load()), CachedBytes: l.cache.bytes.Load()}
	segs := l.segments()
	if len(segs) > 0 {
		u.Oldest = segs[0].number
	}
	for _, g := range l.groups() {
		u.Entries += g.length()
		if len(segs) > 1 && g.oldestSegment() == u.Oldest {
			u.Pinning = append(u.Pinning, g.id)
		}
	}
	if f := l.failed.Load(); f != nil {
		u.Failed = f
	}
	return u
}
