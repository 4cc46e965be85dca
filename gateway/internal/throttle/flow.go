package throttle

import (
	"container/heap"
	"slices"
	"time"
)

// pieceMax is the most that a request pays in one turn: about 0.1 s at the lowest limits.
var pieceMax = Cost{Commands: 10, Bytes: 1 << 20}

// averageOver is the number of requests over which a Flow averages their cost.
const averageOver = 8

// Flow is one session's queue at a Limiter. Flows take turns by start-time fair queueing, and a piece counts as the
// time in which the buckets earn it. A Flow without waiting requests is not referenced, and needs no closing.
type Flow struct {
	limiter *Limiter

	// The fields below are guarded by limiter.mu.
	waiting []*charge
	index   int     // in the limiter's queue, while waiting is not empty
	start   float64 // the virtual time of its next piece
	average [Units]float64
}

// NewFlow returns a Flow. Until it has seen some requests, it expects large ones.
func (l *Limiter) NewFlow() *Flow {
	return &Flow{limiter: l, average: [Units]float64{Commands: 1, Bytes: float64(pieceMax[Bytes])}}
}

// Limiter returns the Limiter of f.
func (f *Flow) Limiter() *Limiter { return f.limiter }

// Limited reports whether f has a limit, with one atomic load. f may be nil.
func (f *Flow) Limited() bool { return f != nil && f.limiter.active.Load() }

// Pace returns the time that a typical request of f takes of the limit: now, with this gateway's share and beside the
// flows that are waiting, and at best, with the whole limit. Both are 0 without a limit.
func (f *Flow) Pace() (now, best time.Duration) {
	l := f.limiter
	l.mu.Lock()
	defer l.mu.Unlock()
	flows, scale := float64(l.mu.queue.Len()), float64(time.Second)
	if len(f.waiting) == 0 {
		flows++
	}
	if l.secondsLocked(l.mu.buckets[Commands].debt, l.mu.buckets[Bytes].debt) > 1 {
		scale *= 2 // half of the rate repays the debt, for some seconds
	}
	for u := range Units {
		if b := &l.mu.buckets[u]; b.limit != 0 {
			now = max(now, time.Duration(b.seconds(f.average[u])*flows*scale))
			best = max(best, time.Duration(f.average[u]/b.limit*scale))
		}
	}
	return now, best
}

// submit pays c, or queues it. It reports whether c is paid.
func (f *Flow) submit(c *charge, first bool) bool {
	l := f.limiter
	l.lock()
	defer l.mu.Unlock()
	for u := range Units {
		f.average[u] += (float64(c.left[u]) - f.average[u]) / averageOver
		l.mu.buckets[u].waiting += c.left[u]
	}
	f.start = max(f.start, l.mu.queue.now)
	for l.mu.queue.Len() == 0 && l.openLocked() {
		if f.payLocked(c) {
			return true
		}
	}
	if l.mu.queue.Len() == 0 {
		l.armLocked()
	}
	if len(f.waiting) == 0 {
		heap.Push(&l.mu.queue, f)
	}
	if first {
		f.waiting = slices.Insert(f.waiting, 0, c)
	} else {
		f.waiting = append(f.waiting, c)
	}
	return false
}

// payLocked pays one piece of c, and reports whether it was the last.
func (f *Flow) payLocked(c *charge) bool {
	l := f.limiter
	var piece Cost
	for u := range Units {
		b := &l.mu.buckets[u]
		if piece[u] = c.left[u]; b.limit != 0 {
			piece[u] = min(piece[u], pieceMax[u])
		}
		c.left[u] -= piece[u]
		b.waiting -= piece[u]
		b.take(piece[u])
	}
	l.mu.queue.now = f.start
	f.start += l.secondsLocked(float64(piece[Commands]), float64(piece[Bytes]))
	return c.left == Cost{}
}

// withdrawLocked removes c from the queue, and returns what it has not paid.
func (f *Flow) withdrawLocked(c *charge) (left Cost) {
	i := slices.Index(f.waiting, c)
	if i < 0 {
		return left
	}
	l := f.limiter
	if f.waiting = slices.Delete(f.waiting, i, i+1); len(f.waiting) == 0 {
		heap.Remove(&l.mu.queue, f.index)
	}
	for u := range Units {
		l.mu.buckets[u].waiting -= c.left[u]
	}
	left, c.left = c.left, left
	return left
}

// serveLocked pays for waiting requests while the buckets are open. It returns the functions that wake the granted
// ones.
func (l *Limiter) serveLocked() (wakes []func()) {
	q := &l.mu.queue
	for q.Len() > 0 {
		if !l.openLocked() {
			l.armLocked()
			break
		}
		f := q.flows[0]
		c := f.waiting[0]
		paid := f.payLocked(c)
		heap.Fix(q, 0)
		if !paid {
			continue
		}
		f.withdrawLocked(c)
		r, wake := c.request, c.request.Wake
		if r.unpaid.Add(-1) == 0 { // from here on, its owner may reuse r
			wakes = append(wakes, wake)
		}
	}
	return wakes
}

// flowQueue is a heap of the flows that have waiting requests, by their start.
type flowQueue struct {
	flows []*Flow
	now   float64 // the virtual time: the start of the last piece
}

func (q *flowQueue) Len() int           { return len(q.flows) }
func (q *flowQueue) Less(i, j int) bool { return q.flows[i].start < q.flows[j].start }

func (q *flowQueue) Swap(i, j int) {
	q.flows[i], q.flows[j] = q.flows[j], q.flows[i]
	q.flows[i].index, q.flows[j].index = i, j
}

func (q *flowQueue) Push(x any) {
	f := x.(*Flow)
	f.index, q.flows = len(q.flows), append(q.flows, f)
}

func (q *flowQueue) Pop() any {
	last := len(q.flows) - 1
	f := q.flows[last]
	q.flows = slices.Delete(q.flows, last, last+1)
	return f
}
