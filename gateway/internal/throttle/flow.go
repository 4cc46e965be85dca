package throttle

import (
	"container/heap"
	"math"
	"slices"
	"time"
)

// pieceMax is the most that a request pays in one turn: about 0.1 s at the lowest limits.
var pieceMax = Cost{Commands: 10, Bytes: 1 << 20}

// smallMax is the most that a small request costs.
var smallMax = Cost{Commands: 1, Bytes: 64 << 10}

// usualLarge is the cost that a Flow expects of large requests when it has seen none recently.
var usualLarge = Cost{Commands: 1, Bytes: 1 << 20}

// averageOver is the number of requests over which a queue averages their cost.
const averageOver = 8

// The work that Room allows a session, as the time that it takes at the session's part of the limit.
const (
	// smallWork and largeWork may wait. Both leave a margin to the longest wait, for a part that shrinks.
	smallWork = SmallWaitMax / 2
	largeWork = WaitMax * 2 / 3
	// unsentWork may be promised before it is sent. Many idle sessions may start at once, so it is less than largeWork.
	unsentWork = 2 * time.Second
)

// Flow is one session's access to a Limiter. Its small and its large requests have a queue each, so that neither kind
// waits behind the other. A Flow without waiting requests is not referenced, and needs no closing.
type Flow struct {
	limiter      *Limiter
	small, large queue // guarded by limiter.mu
}

// queue holds waiting requests in order. Queues take turns by start-time fair queueing, and a piece counts as the time
// in which the buckets earn it.
type queue struct {
	waiting []*charge
	index   int     // in the limiter's heap, while waiting is not empty
	start   float64 // the virtual time of its next piece
	average [Units]float64
}

// NewFlow returns a Flow.
func (l *Limiter) NewFlow() *Flow {
	f := &Flow{limiter: l}
	for u := range Units {
		f.small.average[u] = float64(smallMax[u])
		f.large.average[u] = float64(usualLarge[u])
	}
	return f
}

// Limiter returns the Limiter of f.
func (f *Flow) Limiter() *Limiter { return f.limiter }

// Limited reports whether f has a limit, with one atomic load. f may be nil.
func (f *Flow) Limited() bool { return f != nil && f.limiter.active.Load() }

// Room returns how many more requests the session may be allowed to send, so that the limit serves them all before they
// are overdue. held is the number of its requests that wait, including those that it has not submitted yet. The next
// requests may be of either size, so small ones make no room for large ones.
func (f *Flow) Room(held int) int {
	l := f.limiter
	l.mu.Lock()
	defer l.mu.Unlock()
	unsent := max(l.servesLocked(&f.large, unsentWork), 1)
	small := l.servesLocked(&f.small, smallWork) - (held - len(f.large.waiting))
	large := l.servesLocked(&f.large, largeWork) - (held - len(f.small.waiting))
	return max(min(unsent, small, large), 0)
}

// servesLocked returns how many typical requests of q are served within d, beside the other queues that are waiting.
func (l *Limiter) servesLocked(q *queue, d time.Duration) int {
	queues := l.mu.queues.Len()
	if len(q.waiting) == 0 {
		queues++
	}
	each := l.secondsLocked(q.average[Commands], q.average[Bytes]) * float64(queues)
	if l.secondsLocked(l.mu.buckets[Commands].debt, l.mu.buckets[Bytes].debt) > 1 {
		each *= 2 // half of the rate repays the debt, for some seconds
	}
	return int(min(math.Round(d.Seconds()/each), math.MaxInt32))
}

// observe adds a cost to the average of q.
func (q *queue) observe(cost Cost) {
	for u := range Units {
		q.average[u] += (float64(cost[u]) - q.average[u]) / averageOver
	}
}

// submit pays c, or queues it. It reports whether c is paid.
func (f *Flow) submit(c *charge, small, first bool) bool {
	l := f.limiter
	l.lock()
	defer l.mu.Unlock()
	q := &f.large
	if small {
		q = &f.small
	}
	c.queue = q
	q.observe(c.left)
	if small && len(f.large.waiting) == 0 {
		f.large.observe(usualLarge) // or one huge copy would narrow the session for good
	}
	for u := range Units {
		l.mu.buckets[u].waiting += c.left[u]
	}
	q.start = max(q.start, l.mu.queues.now)
	for l.mu.queues.Len() == 0 && l.openLocked() {
		if l.payLocked(c) {
			return true
		}
	}
	if l.mu.queues.Len() == 0 {
		l.armLocked()
	}
	if len(q.waiting) == 0 {
		heap.Push(&l.mu.queues, q)
	}
	if first {
		q.waiting = slices.Insert(q.waiting, 0, c)
	} else {
		q.waiting = append(q.waiting, c)
	}
	return false
}

// payLocked pays one piece of c, and reports whether it was the last.
func (l *Limiter) payLocked(c *charge) bool {
	var piece Cost
	for u := range Units {
		b := &l.mu.buckets[u]
		piece[u] = c.left[u]
		if b.limit != 0 {
			piece[u] = min(piece[u], pieceMax[u])
		}
		c.left[u] -= piece[u]
		b.waiting -= piece[u]
		b.take(piece[u])
	}
	l.mu.queues.now = c.queue.start
	c.queue.start += l.secondsLocked(float64(piece[Commands]), float64(piece[Bytes]))
	return c.left == Cost{}
}

// withdrawLocked removes c from its queue, and returns what it has not paid.
func (l *Limiter) withdrawLocked(c *charge) (left Cost) {
	q := c.queue
	i := slices.Index(q.waiting, c)
	if i < 0 {
		return left
	}
	q.waiting = slices.Delete(q.waiting, i, i+1)
	if len(q.waiting) == 0 {
		heap.Remove(&l.mu.queues, q.index)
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
	h := &l.mu.queues
	for h.Len() > 0 {
		if !l.openLocked() {
			l.armLocked()
			break
		}
		c := h.all[0].waiting[0]
		paid := l.payLocked(c)
		heap.Fix(h, 0)
		if !paid {
			continue
		}
		l.withdrawLocked(c)
		r := c.request
		wake := c.request.Wake
		if r.unpaid.Add(-1) == 0 { // from here on, its owner may reuse r
			wakes = append(wakes, wake)
		}
	}
	return wakes
}

// queueHeap is a heap of the queues that have waiting requests, by their start.
type queueHeap struct {
	all []*queue
	now float64 // the virtual time: the start of the last piece
}

func (h *queueHeap) Len() int           { return len(h.all) }
func (h *queueHeap) Less(i, j int) bool { return h.all[i].start < h.all[j].start }

func (h *queueHeap) Swap(i, j int) {
	h.all[i], h.all[j] = h.all[j], h.all[i]
	h.all[i].index, h.all[j].index = i, j
}

func (h *queueHeap) Push(x any) {
	q := x.(*queue)
	q.index = len(h.all)
	h.all = append(h.all, q)
}

func (h *queueHeap) Pop() any {
	last := len(h.all) - 1
	q := h.all[last]
	h.all = slices.Delete(h.all, last, last+1)
	return q
}
