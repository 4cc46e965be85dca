package chunkclient

import (
	"errors"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A call in flight makes progress whenever a call that was sent before it gets a response. So it never expires behind
// a queue that is moving, but responses to later calls do not keep it alive if it was lost or its copyset is stuck.
//
// A call without progress first stalls: it stops counting against the window, and counts only against further calls to
// its copyset. Then it expires, and its caller retries it, unless the leader confirms that it is only slow (confirm.go).
//
// The calls to all chunkservers may queue at one bottleneck, such as the client's network. So a call does not stall while
// the responses of the other chunkservers are to calls that were sent before it.

const (
	// checkEvery is how often a flow with waiting calls looks for stalled ones.
	checkEvery = 25 * time.Millisecond
	// A call stalls after stallTargets times its target delay, and no sooner than stallMin. That time doubles up to
	// stallDoublings times until a response or an expiry, which bounds what is sent to a chunkserver that hangs.
	stallMin, stallTargets, stallDoublings = 50 * time.Millisecond, 2, 8
	// A call expires after Options.Attempt. If even the fastest large calls of a size are nearly that slow, those expire
	// after expiryBases times that delay, and no later than expiryAttempts times Options.Attempt.
	expiryBases, expiryAttempts = 3, 8
)

// errExpired is the error of a call that made no progress.
var errExpired = errors.New("chunkclient: no progress")

// stall is the state of a copyset with stalled calls.
type stall struct {
	load
	// responded is when the copyset last responded meanwhile, or 0.
	responded time.Duration
}

// latestResponse has the times of the latest response from any chunkserver, and of sending its call. A reader may get
// them from two responses, which at most stalls a call one check earlier or later.
type latestResponse struct{ sent, received atomic.Int64 }

func (l *latestResponse) note(sent, received time.Duration) {
	l.sent.Store(int64(sent))
	l.received.Store(int64(received))
}

// aheadOf returns the time of the response if its call was sent no later than the given time, and otherwise 0.
func (l *latestResponse) aheadOf(sent time.Duration) time.Duration {
	if time.Duration(l.sent.Load()) > sent {
		return 0
	}
	return time.Duration(l.received.Load())
}

// wakeLocked makes the timer fire no later than at.
func (f *flow) wakeLocked(at, now time.Duration) {
	switch {
	case f.mu.due != 0 && f.mu.due <= at:
		return
	case f.mu.timer == nil:
		f.mu.timer = time.AfterFunc(at-now, f.check)
	default:
		f.mu.timer.Reset(at - now)
	}
	f.mu.due = at
}

// check stalls and expires the calls without progress.
func (f *flow) check() {
	f.mu.Lock()
	now := f.router.now()
	f.mu.due = 0
	f.forgetConfirmationsLocked(now)
	expired, asks := f.scanLocked(now)
	if len(expired) > 0 {
		var stuck map[layout.CopysetID]bool
		stuck, expired = f.stuckLocked(expired, now)
		f.evictLocked(stuck, now)
		f.mu.stalls = 0 // or the retries to one stuck copyset would come to hold the window until they expire
	}
	for _, c := range expired {
		f.unlistLocked(c)
	}
	f.mu.queue.Promote(now)
	f.grantLocked(now)
	f.mu.Unlock()
	for _, c := range expired {
		c.complete(func(c *Call) { c.Err = errExpired })
	}
	for _, c := range asks {
		f.link.Start(c)
	}
}

// scanLocked stalls calls if others are waiting, and sets the timer. It returns the calls that have expired, and new ones
// that ask the leaders of slow calls for a confirmation.
func (f *flow) scanLocked(now time.Duration) (expired, asks []*Call) {
	attempt, shared := f.router.opts.Attempt, f.router.sharing.active(now)
	progress := time.Duration(0)
	next := time.Duration(math.MaxInt64)
	stalls := f.mu.stalls
	for c := f.mu.first; c != nil; c = c.ticket.next {
		t := &c.ticket
		progress = max(progress, t.progress)
		leader := f.mu.leaders[c.Request.Copyset]
		expiry := max(progress, min(leader.confirmed, progress+confirmedAttempts*attempt)) + attempt
		if t.large {
			expiry = max(expiry, progress+min(expiryBases*f.mu.window.BaseAt(sizeOf(c), t.sent), expiryAttempts*attempt))
		}
		if expiry <= now {
			expired = append(expired, c)
			continue
		}
		askAt := max(progress, leader.asked) + f.askEvery()
		if askAt <= now {
			asks = append(asks, f.askLocked(c, now))
			askAt = now + f.askEvery()
		}
		next = min(next, expiry, askAt)
		if f.mu.queue.Len() == 0 || t.cost == 0 || t.stalled {
			continue
		}
		patience := max(stallMin, stallTargets*f.mu.window.Target(sizeOf(c), shared)) << stalls
		switch waited := now - max(progress, t.sent); {
		case leader.busy && waited >= stallMin: // it waits for a sync, which further calls can share
			f.stallLocked(c)
		case waited >= patience && now-f.router.latest.aheadOf(t.sent) >= patience:
			f.stallLocked(c)
			if t.sent >= f.mu.doubled { // calls that were in flight together count once
				f.mu.stalls = min(stalls+1, stallDoublings)
				f.mu.doubled = now
			}
		}
	}
	if next != math.MaxInt64 {
		f.wakeLocked(next, now)
	}
	return expired, asks
}

// askEvery returns how long a call makes no progress before its leader is asked, and asked again.
func (f *flow) askEvery() time.Duration { return max(f.router.opts.Attempt/asksPerAttempt, 1) }

// stuckLocked returns the copysets of expired calls that have stalled and not responded recently. Their other calls in
// flight may have been held back by the stall, so it adds them to expired.
func (f *flow) stuckLocked(expired []*Call, now time.Duration) (map[layout.CopysetID]bool, []*Call) {
	stuck := map[layout.CopysetID]bool{}
	for _, c := range expired {
		s, stalled := f.mu.stalled[c.Request.Copyset]
		stuck[c.Request.Copyset] = stalled && now-s.responded > f.router.opts.Attempt/2
		c.ticket.expired = true
	}
	for c := f.mu.first; c != nil; c = c.ticket.next {
		if t := &c.ticket; !t.expired && stuck[c.Request.Copyset] {
			t.expired = true
			expired = append(expired, c)
		}
	}
	return stuck, expired
}

// evictLocked sends waiting calls to other chunkservers: all of them if this one does not respond, or else those of
// the stuck copysets.
func (f *flow) evictLocked(stuck map[layout.CopysetID]bool, now time.Duration) {
	silent := now-f.mu.progress >= f.router.opts.Attempt
	evict := func(w *waiter) bool {
		if !silent && !stuck[w.copyset] {
			return false
		}
		w.granted <- false
		return true
	}
	f.mu.blocked = slices.DeleteFunc(f.mu.blocked, evict)
	for _, it := range f.mu.queue.Items() {
		if evict(it.Value) {
			f.mu.queue.Remove(it)
		}
	}
}

// stallLocked moves the cost of a call from the window to its copyset.
func (f *flow) stallLocked(c *Call) {
	t := &c.ticket
	t.stalled = true
	*f.mu.load.of(t.charge) -= t.cost
	if f.mu.stalled == nil {
		f.mu.stalled = map[layout.CopysetID]stall{}
	}
	l := f.mu.stalled[c.Request.Copyset]
	*l.of(t.charge) += t.cost
	f.mu.stalled[c.Request.Copyset] = l
}

// unstallLocked takes the cost of a stalled call off its copyset, whose blocked calls return to the queue.
func (f *flow) unstallLocked(c *Call) {
	id := c.Request.Copyset
	t := &c.ticket
	l := f.mu.stalled[id]
	*l.of(t.charge) -= t.cost
	if l.load == (load{}) {
		delete(f.mu.stalled, id)
	} else {
		f.mu.stalled[id] = l
	}
	f.unblockLocked(id)
}

// unblockLocked returns the blocked calls of a copyset to the queue.
func (f *flow) unblockLocked(id layout.CopysetID) {
	f.mu.blocked = slices.DeleteFunc(f.mu.blocked, func(w *waiter) bool {
		if w.copyset == id {
			f.mu.queue.Push(&w.item)
		}
		return w.copyset == id
	})
}
