package multiraft

import (
	"sync"
	"time"
)

// fillArrivalMax is how long an accepted fill may take to reach the log. Raft may also reject it.
const fillArrivalMax = 5 * time.Second

// missedFills counts the space that a replica's missed fills may take. Their entries are tiny, so thousands can arrive
// before the first one has taken any.
type missedFills struct {
	mu    sync.Mutex
	bytes int64
	// last is the index of the last one, which was accepted at the given time.
	last uint64
	at   time.Duration
}

func (f *missedFills) add(bytes int64, index uint64, now time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.bytes += bytes
	f.last = index
	f.at = now
}

// pendingFills returns the space of the missed fills, in bytes, until all of them are applied.
func (g *Group) pendingFills(now time.Duration) int64 {
	f := &g.fills
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.bytes == 0 || g.log == nil {
		return 0
	}
	end, _ := g.logEnd()
	rejected := g.Applied() >= end && now-f.at > fillArrivalMax
	if g.Applied() >= f.last || rejected || g.node.Err() != nil {
		f.bytes = 0
	}
	return f.bytes
}
