package chunkclient

import (
	"slices"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/internal/congestion"
	"github.com/ashlar-storage/ashlar/storage/internal/fair"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// flow is the flow control for one chunkserver: a congestion window, and a fair queue of the calls that wait for it.
//
//	enter ──the window has room and nobody waits──────────────────► in flight ──► done
//	  └──► join ──► waiting ──► granted ──the caller stamps it──► send ──┘ └──► stalled ──► expired (progress.go)
//
// Invariants:
//
//  1. Only its caller sends a call, so a waiting call has been neither copied nor stamped for good, and can leave.
//  2. The cost of a call is in load from its grant until it is done, stalls or expires. The cost of a stalled call is in
//     stalled instead. A call that its caller has forgotten still counts, because the chunkserver is still working on it.
//  3. A call waits only while another one is granted or in flight, or during a gap (gaps.go). The timer runs while one is in flight,
//     or waits in a gap.
type flow struct {
	router *Router
	link   Link
	mu     struct {
		sync.Mutex
		window congestion.Window
		load   load
		queue  fair.Queue[*waiter]
		// stalled has the load of each copyset with stalled calls. blocked are the calls that wait for that load to fall.
		stalled map[layout.CopysetID]stall
		blocked []*waiter
		// leaders has the copysets whose leader was recently asked for a confirmation.
		leaders map[layout.CopysetID]confirmation
		// first and last are the ends of the list of calls in flight, in the order of sending.
		first, last *Call
		// progress is the time of the last response or confirmation, or when the flow last stopped being idle.
		progress time.Duration
		// stalls is how often calls have stalled since the last response or expiry.
		// doubled is when it last grew.
		stalls  int
		doubled time.Duration
		// timer fires at due. due is 0 while it is stopped.
		timer *time.Timer
		due   time.Duration
	}
}

// charge is what a request takes of a window.
type charge struct {
	// cost is 0 for a request that never waits.
	cost  int64
	large bool
}

// chargeOf returns the charge of a request. Only those that access data have one. In particular, an abort is confirmed
// without waiting.
func chargeOf(r *chunkwire.Request) charge {
	switch r.Op {
	case chunkwire.Read:
		return charge{fair.Cost(int(r.Length)), large(r)}
	case chunkwire.Write, chunkwire.CompareAndWrite, chunkwire.Discard, chunkwire.WriteZeroes, chunkwire.Allocation, chunkwire.Supply:
		return charge{fair.Cost(len(r.Data)), large(r)}
	}
	return charge{}
}

// large reports whether a request or its response has a payload that small requests should not wait for.
func large(r *chunkwire.Request) bool {
	return len(r.Data) >= chunkwire.LargeMin || r.Op == chunkwire.Read && r.Length >= chunkwire.LargeMin
}

// load is a sum of charges. Small and large requests each have the whole window, so that a small one never waits for a
// large one to complete.
type load struct{ small, large int64 }

func (l *load) of(c charge) *int64 {
	if c.large {
		return &l.large
	}
	return &l.small
}

// fits reports whether a window has room for c. A single request may exceed it.
func (l *load) fits(c charge, window int64) bool {
	used := *l.of(c)
	return used == 0 || used+c.cost <= window
}

// ticket is a flow's state of a call in flight. The flow's mutex guards it.
type ticket struct {
	flow *flow
	charge
	prev, next *Call
	// sent is when the call was sent. progress is when it last came closer to its response: when it arrived, or when a
	// call that was sent before it got a response. That of an earlier call in the list applies if it is later.
	sent, progress time.Duration
	// listed is set while the call is in flight.
	listed, stalled bool
	// expired is set once the timer has taken the call. It must not be reused after that.
	expired bool
}

// waiter is a call that waits for its turn.
type waiter struct {
	item    fair.Item[*waiter]
	copyset layout.CopysetID
	// granted receives true when it is the call's turn, or false if the call should try another chunkserver.
	granted chan bool
}

func (w *waiter) charge() charge { return charge{w.item.Cost, w.item.Large} }

// enter puts a call in flight if it need not wait. The caller must then start it on the link.
func (f *flow) enter(c *Call, now time.Duration) bool {
	ch := chargeOf(&c.Request)
	f.mu.Lock()
	defer f.mu.Unlock()
	if ch.cost > 0 {
		window := f.windowLocked(now)
		if f.mu.queue.Len() > 0 || !f.mu.load.fits(ch, window) || f.blockedLocked(c.Request.Copyset, ch, window) {
			return false
		}
		*f.mu.load.of(ch) += ch.cost
	}
	f.listLocked(c, ch, now)
	return true
}

func (f *flow) windowLocked(now time.Duration) int64 {
	return min(f.mu.window.Size(now), f.router.opts.WindowMax)
}

// blockedLocked reports whether a copyset's stalled calls leave no room for another.
func (f *flow) blockedLocked(id layout.CopysetID, ch charge, window int64) bool {
	l := f.mu.stalled[id]
	if l.fits(ch, window) {
		return false
	}
	return !f.mu.leaders[id].busy || !l.fits(ch, min(busyLoad, f.router.opts.WindowMax))
}

// join queues a request that has been waiting since the given time. The caller must receive from granted or call leave.
func (f *flow) join(r *chunkwire.Request, weight int, since, now time.Duration) *waiter {
	ch := chargeOf(r)
	w := &waiter{copyset: r.Copyset, granted: make(chan bool, 1)}
	w.item = fair.Item[*waiter]{Value: w, Volume: uint64(r.Chunk.Volume), Weight: weight, Cost: ch.cost, Large: ch.large, Since: since}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.queue.Push(&w.item)
	f.grantLocked(now)
	return w
}

// grantLocked grants turns while the window has room.
func (f *flow) grantLocked(now time.Duration) {
	if f.mu.queue.Len() == 0 {
		return
	}
	window := f.windowLocked(now)
	gapEnd := f.router.gaps.until()
	// A small call that is still queued may have to let a large one go first, and must not wait for the end of the gap.
	paused := func() bool { return now < gapEnd && !f.mu.queue.HasSmall() }
	fits := func(it *fair.Item[*waiter]) bool {
		return !paused() && f.mu.load.fits(it.Value.charge(), window)
	}
	for it := f.mu.queue.Pop(fits); it != nil; it = f.mu.queue.Pop(fits) {
		if w := it.Value; f.blockedLocked(w.copyset, w.charge(), window) {
			f.mu.blocked = append(f.mu.blocked, w)
			f.blockAllLocked(window)
		} else {
			*f.mu.load.of(w.charge()) += it.Cost
			w.granted <- true
		}
	}
	switch {
	case f.mu.queue.Len() == 0:
	case paused():
		f.wakeLocked(gapEnd, now)
	default:
		f.mu.window.Full()
		f.wakeLocked(now+checkEvery, now)
	}
}

// blockAllLocked moves the blocked waiters out of the queue. Otherwise each would use up a turn of its volume.
func (f *flow) blockAllLocked(window int64) {
	for _, it := range f.mu.queue.Items() {
		if w := it.Value; f.blockedLocked(w.copyset, w.charge(), window) {
			f.mu.queue.Remove(it)
			f.mu.blocked = append(f.mu.blocked, w)
		}
	}
}

// leave removes a waiter whose caller has not received from granted.
func (f *flow) leave(w *waiter) {
	f.mu.Lock()
	if at := slices.Index(f.mu.blocked, w); at >= 0 {
		f.mu.blocked = slices.Delete(f.mu.blocked, at, at+1)
	} else if !f.mu.queue.Remove(&w.item) && <-w.granted { // the value was sent when it left the queue
		*f.mu.load.of(w.charge()) -= w.item.Cost
	}
	f.grantLocked(f.router.now())
	f.mu.Unlock()
}

// decline returns a turn that was granted.
func (f *flow) decline(w *waiter) {
	w.granted <- true
	f.leave(w)
}

// send puts a call in flight whose turn was granted. The caller must then start it on the link.
func (f *flow) send(c *Call, w *waiter, now time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.listLocked(c, w.charge(), now)
	// Time that the call spent behind a chunkserver without progress counts, so that waiting does not delay a failover.
	c.ticket.progress = max(w.item.Since, f.mu.progress)
	f.wakeLocked(c.ticket.progress+f.askEvery(), now)
}

// listLocked appends a call to the list of those in flight.
func (f *flow) listLocked(c *Call, ch charge, now time.Duration) {
	c.ticket = ticket{flow: f, charge: ch, prev: f.mu.last, sent: now, progress: now, listed: true}
	if f.mu.last == nil {
		f.mu.first, f.mu.progress = c, now
	} else {
		f.mu.last.ticket.next = c
	}
	f.mu.last = c
	f.wakeLocked(now+f.askEvery(), now)
}

// unlistLocked removes a call from the list of those in flight, and frees its part of the window.
func (f *flow) unlistLocked(c *Call) {
	t := &c.ticket
	if t.prev == nil {
		f.mu.first = t.next
	} else {
		t.prev.ticket.next = t.next
	}
	if t.next == nil {
		f.mu.last = t.prev
	} else {
		t.next.ticket.prev = t.prev
		t.next.ticket.progress = max(t.next.ticket.progress, t.progress)
	}
	t.prev = nil
	t.next = nil
	t.listed = false
	if t.stalled {
		f.unstallLocked(c)
	} else {
		*f.mu.load.of(t.charge) -= t.cost
	}
}

// done records that the link has finished a call, which may have been forgotten or have expired. result is nil if the
// link broke.
func (f *flow) done(c *Call, result *chunkwire.Result) {
	now := f.router.now()
	t := &c.ticket
	f.mu.Lock()
	defer f.mu.Unlock()
	if c.Request.Op == chunkwire.ConfirmLeader {
		f.confirmLocked(c.Request.Copyset, result, now)
	} else if result != nil {
		f.mu.progress = now
		f.mu.stalls = 0
		t.progress = now
		f.router.latest.note(t.sent, now)
		if !t.listed && f.mu.first != nil && f.mu.first.ticket.sent >= t.sent {
			f.mu.first.ticket.progress = now
		}
		if s, ok := f.mu.stalled[c.Request.Copyset]; ok {
			f.mu.stalled[c.Request.Copyset] = stall{s.load, now}
		}
		if result.Shared {
			f.router.sharing.note(now)
		}
		if op := c.Request.Op; result.Status == chunkwire.OK && (op == chunkwire.Read || op == chunkwire.Write || op == chunkwire.Supply) {
			f.measureLocked(c, now)
		}
	}
	if t.listed {
		f.unlistLocked(c)
	}
	f.grantLocked(now)
}

// measureLocked passes the delay of a successful read or write to the window and the gaps.
func (f *flow) measureLocked(c *Call, now time.Duration) {
	sent, shared := c.ticket.sent, f.router.sharing.active(now)
	if !f.router.gaps.covers(sent) { // the short delays of a gap would let the window grow
		f.mu.window.Done(sizeOf(c), sent, now, shared)
	}
	if shared && !c.ticket.large {
		held := f.mu.queue.HasLarge() && now-sent > f.mu.window.Target(sizeOf(c), shared)
		f.router.gaps.response(c.Request.Chunk.Volume, sent, now, held)
	}
}

func sizeOf(c *Call) congestion.Request {
	return congestion.Request{Cost: c.ticket.cost, Write: c.Request.Op != chunkwire.Read, Large: c.ticket.large}
}
