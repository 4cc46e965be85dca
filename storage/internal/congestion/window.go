// Package congestion sizes the window of a client for one chunkserver: the cost of the requests that may be in flight.
//
// The only signal is the delay from sending a request to its response, so it does not matter whether the bottleneck is
// a disk, a CPU or a network, or who else uses it. The delay is compared with a target. That is derived from the base:
// the lowest recent delay of requests of the same direction and size. After each round of responses,
//
//	size = size × √(target / delay) + step
//
// The first term steers the delay to the target at any bandwidth, so there is no upper limit. The second term makes
// windows that share a bottleneck converge to the same size.
//
// A base must be measured without a queue, or each window would add its allowance to the queue that it finds. All
// windows therefore drop to Min briefly at every multiple of period on the wall clock, which they have in common across
// links and machines. If the clocks disagree, targetMax still bounds the queue.
//
// The package is pure: the caller passes the time, as the duration since the Unix epoch, and provides the lock.
package congestion

import (
	"math"
	"math/bits"
	"time"
)

const (
	// Min is the smallest window. It holds one request of 1 MiB, or 52 of 4 KiB.
	Min = 1<<20 + 16<<10
	// sharedStep and aloneStep are what each round adds to a full window, if several volumes are in use or only one.
	sharedStep, aloneStep = 256 << 10, 512 << 10
	// roundMin is the fewest responses in a round.
	roundMin = 4
	// ratioMax bounds the ratio of delay to target and its inverse, so one round at most halves or doubles the window.
	ratioMax = 4

	// period is the interval at which all windows drain. A base is the minimum of two periods.
	period = 5 * time.Second
	// probe is how long a window stays at Min after it has drained. It allows for several samples, and for clocks that
	// differ by less.
	probe = 40 * time.Millisecond

	// targetMax bounds the target of requests up to targetMaxCost. The bound grows in proportion for larger ones.
	targetMax, targetMaxCost = 250 * time.Millisecond, 4 << 20
	// aloneTarget is the target if only one volume is in use, unless aloneFactor times the base is more. No other volume
	// gains from a short queue then, and disks write more in larger batches.
	aloneTarget, aloneFactor = 60 * time.Millisecond, 4
	// sharedFactor is the multiple of the base if several volumes are in use. It allows for one request in each stage of
	// a pipeline, or one batch that waits for another.
	sharedFactor = 2
	// writeJitter and readJitter are added to that target. The base of reads is that of a cache hit, and says little
	// about the disk.
	writeJitter, readJitter = time.Millisecond, 5 * time.Millisecond

	// classes is the number of size classes: two for each doubling of the cost, from 16 KiB.
	classes = 24
)

// Request is what the delay of a request depends on.
type Request struct {
	// Cost is the cost as package fair defines it.
	Cost         int64
	Write, Large bool
}

// base holds the lowest delays of the current period, and of the last earlier one with a response. 0 means none.
type base struct {
	now, before time.Duration
	// last is the time of the last response.
	last time.Duration
}

func (b *base) value() time.Duration {
	if b.now == 0 || b.before != 0 && b.before < b.now {
		return b.before
	}
	return b.now
}

// Window is a congestion window. The zero value has the size Min.
type Window struct {
	extra         int64 // the size above Min
	reads, writes [classes]base
	// next is the start of the next period. The window drains until drained.
	next, drained time.Duration
	// delay is the mean delay of the last round.
	delay time.Duration
	round round
}

// round sums the responses to the requests that were sent since the size last changed.
type round struct {
	began     time.Duration
	responses int
	// load is the ratio of delay to target. Both load and delay are weighted by cost.
	cost, load, delay float64
	// smallLoad is the sum of that ratio over the smallWrites.
	smallWrites, smallLoad float64
	full                   bool
}

// Size returns the cost that may be in flight.
func (w *Window) Size(now time.Duration) int64 {
	w.advance(now)
	if now < w.drained {
		return Min
	}
	return Min + w.extra
}

// Full records that a request is waiting for the window. A window grows only while it is the limit.
func (w *Window) Full() { w.round.full = true }

// advance starts a new period when it is due.
func (w *Window) advance(now time.Duration) {
	if now < w.next {
		return
	}
	start := now - now%period
	w.next = start + period
	w.drained = start + min(w.delay*3/2, period/4) + probe
	w.round = round{began: w.drained}
	for i := range classes {
		for _, b := range [...]*base{&w.reads[i], &w.writes[i]} {
			if b.now != 0 {
				b.before = b.now
				b.now = 0
			}
		}
	}
}

func (w *Window) base(r Request) *base {
	n := uint64(max(r.Cost>>13, 2)) // in halves of 16 KiB
	shift := bits.Len64(n) - 2
	class := min(2*shift+int(n>>shift&1), classes-1)
	if r.Write {
		return &w.writes[class]
	}
	return &w.reads[class]
}

// Base returns the lowest recent delay of requests like r, or 0 if there were none.
func (w *Window) Base(r Request) time.Duration { return w.base(r).value() }

// BaseAt is like Base, but returns 0 if the last response came more than two periods before the given time. The base of
// an idle link may be a single slow response.
func (w *Window) BaseAt(r Request, at time.Duration) time.Duration {
	if at-w.base(r).last > 2*period {
		return 0
	}
	return w.Base(r)
}

// Target returns the delay at which requests like r neither grow nor shrink the window. shared says whether several
// volumes are in use.
func (w *Window) Target(r Request, shared bool) time.Duration {
	b := w.Base(r)
	target := max(aloneTarget, aloneFactor*b)
	switch {
	case shared && r.Write:
		target = sharedFactor*b + writeJitter
	case shared:
		target = sharedFactor*b + readJitter
	}
	return min(target, targetMax*time.Duration(max(r.Cost/targetMaxCost, 1)))
}

// Done records the response to a successful read or write.
func (w *Window) Done(r Request, sent, now time.Duration, shared bool) {
	w.advance(now)
	delay := max(now-sent, 1)
	b := w.base(r)
	b.last = now
	if b.now == 0 || delay < b.now {
		b.now = delay
	}
	o := &w.round
	if sent < o.began {
		return
	}
	cost := float64(r.Cost)
	o.responses++
	o.cost += cost
	o.delay += cost * float64(delay)
	ratio := min(float64(delay)/float64(w.Target(r, shared)), ratioMax)
	o.load += cost * ratio
	if r.Write && !r.Large {
		o.smallWrites++
		o.smallLoad += ratio
	}
	size := Min + w.extra
	if o.responses < roundMin || o.cost < float64(size)/2 {
		return
	}
	step := int64(aloneStep)
	load := max(o.load/o.cost, 1.0/ratioMax)
	if shared { // small writes are a small part of the cost, but the queue is kept short for them
		step = sharedStep
		load = max(load, o.smallLoad/max(o.smallWrites, 1))
	}
	next := int64(float64(size)/math.Sqrt(load)) + step
	if !o.full {
		next = min(next, size)
	}
	w.extra = max(next-Min, 0)
	w.delay = time.Duration(o.delay / o.cost)
	w.round = round{began: now}
}
