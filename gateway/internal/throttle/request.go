package throttle

import "sync/atomic"

// Request is what one command costs. A copy costs something on each of its volumes. The zero value is empty, and a
// Request can be used again after Reset. Its methods are not called concurrently.
type Request struct {
	// Wake is called when a Request that had to wait is granted, on any goroutine and with no lock of this package
	// held. It must not block. A call may come after Reset.
	Wake func()

	charges []charge
	large   bool         // a charge exceeds smallMax
	unpaid  atomic.Int32 // charges that are waiting
}

// charge is the part of a Request for one Flow.
type charge struct {
	request *Request
	flow    *Flow
	queue   *queue // of flow; set by Submit
	left    Cost   // guarded by the mutex of the flow's Limiter from Submit on
}

// Add adds a cost, before Submit or Count. It does nothing if f has no limit.
func (r *Request) Add(f *Flow, cost Cost) {
	if !f.Limited() {
		return
	}
	c := r.chargeOf(f)
	for u := range Units {
		c.left[u] += cost[u]
		r.large = r.large || c.left[u] > smallMax[u]
	}
}

// chargeOf returns the charge for f, which it adds if there is none.
func (r *Request) chargeOf(f *Flow) *charge {
	for i := range r.charges {
		if r.charges[i].flow == f {
			return &r.charges[i]
		}
	}
	r.charges = append(r.charges, charge{request: r, flow: f})
	return &r.charges[len(r.charges)-1]
}

// Small reports whether r costs at most one command and 64 KiB on each volume.
func (r *Request) Small() bool { return !r.large }

// Count takes the tokens of a command that never waits.
func (r *Request) Count() {
	for _, c := range r.charges {
		l := c.flow.limiter
		l.lock()
		l.borrowLocked(c.left)
		l.mu.Unlock()
	}
}

func (l *Limiter) borrowLocked(cost Cost) {
	for u := range Units {
		l.mu.buckets[u].borrow(cost[u])
	}
}

// Submit reports whether r is granted immediately. Otherwise r waits: behind its flows' other requests of its size, or
// before them if first is set.
func (r *Request) Submit(first bool) bool {
	r.unpaid.Store(int32(len(r.charges)))
	for i := range r.charges {
		if c := &r.charges[i]; c.flow.submit(c, r.Small(), first) {
			r.unpaid.Add(-1)
		}
	}
	return r.Granted()
}

// Granted reports whether r has stopped waiting.
func (r *Request) Granted() bool { return r.unpaid.Load() == 0 }

// Affordable reports whether the buckets would repay all that Force takes.
func (r *Request) Affordable() bool {
	ok := true
	r.eachLocked(func(l *Limiter, c *charge) {
		for u := range Units {
			ok = ok && l.mu.buckets[u].canBorrow(c.left[u])
		}
	})
	return ok
}

// Force grants r now. What it has not paid becomes debt.
func (r *Request) Force() {
	r.eachLocked(func(l *Limiter, c *charge) {
		if left := l.withdrawLocked(c); left != (Cost{}) {
			l.borrowLocked(left)
			l.mu.overruns++
		}
	})
	r.unpaid.Store(0)
}

// Reset withdraws r if it is waiting, and empties it. Pieces that it has paid are not refunded.
func (r *Request) Reset() {
	if len(r.charges) == 0 {
		return
	}
	if !r.Granted() {
		r.eachLocked(func(l *Limiter, c *charge) { l.withdrawLocked(c) })
		r.unpaid.Store(0)
	}
	clear(r.charges)
	r.charges = r.charges[:0]
	r.large = false
}

// eachLocked calls f for each charge, with the mutex of its Limiter held.
func (r *Request) eachLocked(f func(*Limiter, *charge)) {
	for i := range r.charges {
		c := &r.charges[i]
		l := c.flow.limiter
		l.lock()
		f(l, c)
		l.mu.Unlock()
	}
}
