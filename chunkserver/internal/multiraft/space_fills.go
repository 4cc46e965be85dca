package multiraft

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// fillArrivalMax is how long an accepted fill may take to reach the log. Raft may also reject it.
const fillArrivalMax = 5 * time.Second

// missedFills counts the space that a replica's missed fills may take. Their entries are tiny, so thousands can arrive
// before the first one has taken any.
type missedFills struct {
	mu      sync.Mutex
	pending []missedFill // by index
	// at is when the latest one was accepted.
	at time.Duration
}

type missedFill struct {
	index uint64
	bytes int64
}

// add counts a fill once, however often it is sent.
func (f *missedFills) add(bytes int64, index uint64, now time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.at = now
	i, found := slices.BinarySearchFunc(f.pending, index, func(x missedFill, index uint64) int { return cmp.Compare(x.index, index) })
	if !found {
		f.pending = slices.Insert(f.pending, i, missedFill{index, bytes})
	}
}

// pendingFills returns the space of the missed fills that are not applied yet, in bytes.
func (g *Group) pendingFills(now time.Duration) (bytes int64) {
	f := &g.fills
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.pending) == 0 || g.log == nil {
		return 0
	}
	applied := g.Applied()
	end, _ := g.logEnd()
	rejected := applied >= end && now-f.at > fillArrivalMax
	f.pending = slices.DeleteFunc(f.pending, func(x missedFill) bool { return x.index <= applied })
	if len(f.pending) == 0 || rejected || g.node.Err() != nil {
		f.pending = nil
	}
	for _, x := range f.pending {
		bytes += x.bytes
	}
	return bytes
}
