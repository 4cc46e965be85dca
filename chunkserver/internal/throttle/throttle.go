// Package throttle slows down background work in favor of host requests. The work runs in short steps and pauses after
// each. A Controller sets the pauses of raft snapshots by the latency of hosts, because a rebuild is urgent. A Throttle,
// for scrubbing, defragmentation and the like, only looks at whether there are requests:
//
//	step ──► any recent requests? ──► yes: pause for factor times the step's duration ──► step
//	                              └──► no: continue immediately
//
// A step's duration reflects the load on disk, CPU and network, so less work is done when they are busier. A request
// counts for a while after it arrives, because hosts that wait for responses send no new requests, and running at full
// speed in that gap would delay them further.
package throttle

import (
	"sync"
	"time"
)

// recentWindow is how long a request counts as recent.
const recentWindow = time.Second

// Throttle computes the pauses for one kind of work on one disk. Several goroutines may share it. Together they pause
// as long as a single goroutine doing all the work would, so their number does not matter.
type Throttle struct {
	factor int
	mu     struct {
		sync.Mutex
		// requests is the last request count, and rose is when it was first seen.
		requests uint64
		rose     time.Time
		// free is when all current pauses end.
		free time.Time
	}
}

// New returns a Throttle that limits the work to at most 1/factor of the time while there are requests.
func New(factor int) *Throttle { return &Throttle{factor: factor} }

// Pause returns how long to pause, at most most, after a step that ended at now and lasted took. requests is a running
// count of requests.
func (t *Throttle) Pause(now time.Time, took, most time.Duration, requests uint64) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if requests != t.mu.requests {
		t.mu.requests, t.mu.rose = requests, now
	}
	if t.mu.free.Before(now) {
		t.mu.free = now
	}
	if now.Sub(t.mu.rose) < max(took, recentWindow) {
		t.mu.free = t.mu.free.Add(time.Duration(t.factor) * took)
	}
	if latest := now.Add(max(0, most)); t.mu.free.After(latest) {
		t.mu.free = latest
	}
	return t.mu.free.Sub(now)
}

// TransferTime returns how long it takes to transfer bytes at rate bytes per second.
func TransferTime(bytes, rate int64) time.Duration {
	return time.Duration(float64(bytes) / float64(rate) * float64(time.Second))
}
