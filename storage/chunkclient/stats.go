package chunkclient

import (
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Stats is a snapshot of a router's counters and windows.
type Stats struct {
	Retries Retries
	// Waited is the total time for which requests have waited for a window.
	Waited time.Duration
	// Windows has an entry for each chunkserver with a link.
	Windows map[layout.ChunkserverID]WindowStats
}

// Retries counts the requests that had to be sent again, by reason.
type Retries struct {
	// Timeout: the chunkserver or the copyset made no progress. Link: the connection was down or broke, or the response
	// was damaged.
	Timeout, Link uint64
	// Leader: the chunkserver does not lead the copyset. Busy: the copyset cannot serve the request yet. Disk: the
	// chunkserver's disk failed.
	Leader, Busy, Disk uint64
}

// WindowStats describes the congestion window for one chunkserver. Sizes are in bytes, and each request counts as its
// data plus 16 KiB.
type WindowStats struct {
	// Size limits the small and the large requests in flight, separately. InFlight is the sum of both.
	Size, InFlight int64
	// Waiting is the number of requests that wait for the window.
	Waiting int
}

// counters are the counters of Stats.
type counters struct {
	timeout, link, leader, busy, disk atomic.Uint64
	waited                            atomic.Int64
}

// Stats returns the router's counters and the state of its windows.
func (r *Router) Stats() Stats {
	n, now := &r.counters, r.now()
	s := Stats{
		Retries: Retries{Timeout: n.timeout.Load(), Link: n.link.Load(), Leader: n.leader.Load(), Busy: n.busy.Load(), Disk: n.disk.Load()},
		Waited:  time.Duration(n.waited.Load()),
		Windows: map[layout.ChunkserverID]WindowStats{},
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	for cs, l := range r.mu.links {
		s.Windows[cs] = l.flow.stats(now)
	}
	return s
}

func (f *flow) stats(now time.Duration) WindowStats {
	f.mu.Lock()
	defer f.mu.Unlock()
	return WindowStats{
		Size: f.windowLocked(now), InFlight: f.mu.load.small + f.mu.load.large, Waiting: f.mu.queue.Len() + len(f.mu.blocked),
	}
}
