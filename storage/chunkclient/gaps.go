package chunkclient

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The smallest window holds a large request, and one for each chunkserver can still fill a slow network or disk. A host that
// sends each small request after the last one's response, as a database does for its commits, then pays that delay every time.
// So the queued large requests leave gaps for it, in which it runs at full speed.

const (
	// chainPause is the longest time between a response and a request that is taken to have waited for it.
	chainPause = 2 * time.Millisecond
	// A gap is gapDelays times as long as the delay that has caused it, and gapMax at most. The large requests in flight use its start.
	gapDelays, gapMax = 6, 100 * time.Millisecond
	// gapPeriod is the time from the start of a gap to the earliest next one, in lengths of that gap.
	gapPeriod = 5
	// chainSlots is the number of volumes that are told apart.
	chainSlots = 256
)

// gaps decides when no queued large request is sent to any chunkserver.
type gaps struct {
	// responded is when a volume last had a response to a small request.
	responded [chainSlots]atomic.Int64
	// start and end are those of the last gap.
	start, end atomic.Int64
	mu         struct {
		sync.Mutex
		next time.Duration
	}
}

// response records the response to a small request. held means that it was late while large requests were queued.
func (g *gaps) response(volume layout.VolumeID, sent, now time.Duration, held bool) {
	pause := sent - time.Duration(g.responded[volume%chainSlots].Swap(int64(now)))
	if !held || pause < 0 || pause > chainPause {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if now >= g.mu.next {
		length := min(gapDelays*(now-sent), gapMax)
		g.start.Store(int64(now))
		g.end.Store(int64(now + length))
		g.mu.next = now + gapPeriod*length
	}
}

// until returns the end of the last gap.
func (g *gaps) until() time.Duration { return time.Duration(g.end.Load()) }

// covers reports whether a time is within the last gap.
func (g *gaps) covers(at time.Duration) bool { return at < g.until() && int64(at) >= g.start.Load() }
