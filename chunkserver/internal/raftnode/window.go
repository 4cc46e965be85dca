package raftnode

import (
	"slices"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// windowPeriod is about how long missed entries wait in the queues between a leader and a follower's disk. Host writes
	// and keepalives may wait behind them.
	windowPeriod = 500 * time.Millisecond
	// windowMessages is the smallest window, in full messages.
	windowMessages = 2
)

// urgency orders the reads that wait for a window.
type urgency int32

const (
	// spareFollower: the copyset commits without the follower.
	spareFollower urgency = iota
	// neededFollower: it does not.
	neededFollower
	// awaitedFollower: it does not, and a host waits for a write or a read.
	awaitedFollower
)

// window limits the missed entries that all leaders here have on their way to one chunkserver, from before they are read
// until they are acknowledged. It grows by what that chunkserver acknowledges in a windowPeriod, so the slower of the link
// and its disk sets the pace. One read for which a host waits may exceed it, because followers that wait for their applier
// keep their shares for seconds. It is safe for concurrent use.
type window struct {
	// least and most bound the size, in bytes. The last read may exceed it.
	least, most int64
	pace        pace
	mu          struct {
		sync.Mutex
		used    int64
		awaited int        // the shares that were given to an awaitedFollower
		waiting []*logRead // at most one for each copyset, oldest first
		// acked counts the bytes acknowledged in the period that began at since, and before those of the previous one.
		acked, before int64
		since         time.Duration
	}
}

// share is the part of a window that a read holds. The window's lock guards it.
type share struct {
	bytes         int64
	held, awaited bool
}

// acquire gives r its share and returns true, or queues it for a later release.
func (w *window) acquire(r *logRead, bytes int64, now time.Duration) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	r.share.bytes = bytes
	if !w.exemptLocked(r) && (len(w.mu.waiting) > 0 || w.mu.used >= w.sizeLocked(now)) {
		w.mu.waiting = append(w.mu.waiting, r)
		return false
	}
	w.holdLocked(r)
	return true
}

// exemptLocked reports whether r gets a share although the window is full.
func (w *window) exemptLocked(r *logRead) bool {
	return w.mu.awaited == 0 && urgency(r.urgency.Load()) == awaitedFollower
}

func (w *window) holdLocked(r *logRead) {
	r.share.held = true
	w.mu.used += r.share.bytes
	r.share.awaited = urgency(r.urgency.Load()) == awaitedFollower
	if r.share.awaited {
		w.mu.awaited++
	}
}

// setUrgency changes the urgency of a read. It returns the reads that have got a share by that.
func (w *window) setUrgency(r *logRead, u urgency, now time.Duration) (admitted []*logRead) {
	if urgency(r.urgency.Swap(int32(u))) == u {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.admitLocked(now)
}

// resize corrects the share of a read whose entries are known. It returns the reads that have got the rest.
func (w *window) resize(r *logRead, bytes int64, now time.Duration) (admitted []*logRead) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if r.share.held {
		w.mu.used += bytes - r.share.bytes
		r.share.bytes = bytes
	}
	return w.admitLocked(now)
}

// release ends a read's share or its wait, if it has either. It returns the reads that have got a share in its place.
func (w *window) release(r *logRead, acknowledged bool, now time.Duration) (admitted []*logRead) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !r.share.held {
		w.mu.waiting = slices.DeleteFunc(w.mu.waiting, func(other *logRead) bool { return other == r })
		return nil
	}
	r.share.held = false
	w.mu.used -= r.share.bytes
	if r.share.awaited {
		w.mu.awaited--
	}
	w.advanceLocked(now)
	if acknowledged {
		w.mu.acked += r.share.bytes
	}
	return w.admitLocked(now)
}

// admitLocked gives shares to the most urgent waiting reads, as far as they fit.
func (w *window) admitLocked(now time.Duration) (admitted []*logRead) {
	for len(w.mu.waiting) > 0 {
		first := 0
		for i, other := range w.mu.waiting {
			if other.urgency.Load() > w.mu.waiting[first].urgency.Load() {
				first = i
			}
		}
		if w.mu.used >= w.sizeLocked(now) && !w.exemptLocked(w.mu.waiting[first]) {
			break
		}
		w.holdLocked(w.mu.waiting[first])
		admitted = append(admitted, w.mu.waiting[first])
		w.mu.waiting = slices.Delete(w.mu.waiting, first, first+1)
	}
	return admitted
}

func (w *window) sizeLocked(now time.Duration) int64 {
	w.advanceLocked(now)
	return min(w.least+max(w.mu.acked, w.mu.before), w.most)
}

// advanceLocked begins the next period if it is due.
func (w *window) advanceLocked(now time.Duration) {
	age := now - w.mu.since
	if age < windowPeriod {
		return
	}
	w.mu.before = w.mu.acked * windowPeriod.Microseconds() / age.Microseconds()
	w.mu.acked = 0
	w.mu.since = now
}

// windows has a window for each chunkserver that has had a member of a leader here.
type windows struct {
	mu sync.Mutex
	to map[layout.ChunkserverID]*window
}

// windowTo returns the window to a chunkserver.
func (a *Workers) windowTo(cs layout.ChunkserverID) *window {
	ws, cfg := &a.windows, a.cfg
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.to == nil {
		ws.to = map[layout.ChunkserverID]*window{}
	}
	if ws.to[cs] == nil {
		message := int64(cfg.MessageBytes)
		ws.to[cs] = &window{least: windowMessages * message, most: int64(cfg.InflightBytes), pace: pace{tick: cfg.Tick, message: message, wall: cfg.Wall}}
		if cfg.Wall == nil {
			ws.to[cs].pace.wall = a.now
		}
	}
	return ws.to[cs]
}
