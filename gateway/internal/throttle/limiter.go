package throttle

import (
	"sync"
	"sync/atomic"
	"time"
)

// Unit is what a bucket counts.
type Unit int

// The units. Units is their number.
const (
	Commands Unit = iota
	Bytes
	Units
)

// Cost is an amount of each Unit.
type Cost [Units]uint64

// floors are the lowest rates per second. A share can be 0, and without a metaserver it stays so.
var floors = Cost{Commands: 10, Bytes: 1 << 20}

// Limit is the limit of a volume on all gateways together.
type Limit struct {
	// PerSecond is 0 for a unit without a limit.
	PerSecond Cost
	// Burst is for how long unused tokens are saved, at least 1 s.
	Burst time.Duration
}

// Share is this gateway's part of the limit of one Unit.
type Share struct {
	Fraction float64 // 0 to 1
	Saved    uint64  // tokens that other gateways have returned
}

// Clock is the time of a Limiter.
type Clock interface {
	// Now returns a time that never decreases.
	Now() time.Duration
	// AfterFunc calls f once, after d or later. It does not call f itself.
	AfterFunc(d time.Duration, f func())
}

// alarmMin is the shortest alarm. At high rates, one alarm thus serves many requests.
const alarmMin = time.Millisecond

// Limiter enforces the limit of one volume. It is safe for concurrent use.
type Limiter struct {
	clock  Clock
	active atomic.Bool

	mu struct {
		sync.Mutex
		buckets [Units]bucket
		now     time.Duration // up to which the buckets are filled
		alarm   time.Duration // when the earliest alarm is due; 0 if none is set
		queues  queueHeap

		limited  time.Duration // total time with waiting requests
		reported time.Duration // limited, at the last Usage
		overruns uint64
	}
}

// New returns a Limiter without a limit.
func New(clock Clock) *Limiter {
	l := &Limiter{clock: clock}
	for u := range Units {
		l.mu.buckets[u].floor = float64(floors[u])
	}
	return l
}

// update calls f with the mutex held and the buckets filled, and then serves the queue.
func (l *Limiter) update(f func()) {
	l.lock()
	f()
	wakes := l.serveLocked()
	l.mu.Unlock()
	for _, wake := range wakes {
		wake()
	}
}

// lock takes the mutex, and accounts for the time since it was last taken.
func (l *Limiter) lock() {
	l.mu.Lock()
	now := l.clock.Now()
	d, waited := now-l.mu.now, l.mu.queues.Len() > 0
	l.mu.now = now
	if waited {
		l.mu.limited += d
	}
	for u := range Units {
		b := &l.mu.buckets[u]
		if waited && !b.open() {
			b.limited += d
		}
		b.fill(d)
	}
}

func (l *Limiter) openLocked() bool {
	return l.mu.buckets[Commands].open() && l.mu.buckets[Bytes].open()
}

// secondsLocked returns the time in which the slower bucket earns the given tokens.
func (l *Limiter) secondsLocked(commands, bytes float64) float64 {
	return max(l.mu.buckets[Commands].seconds(commands), l.mu.buckets[Bytes].seconds(bytes))
}

// armLocked makes sure that an alarm rings when both buckets are open.
func (l *Limiter) armLocked() {
	d := max(l.mu.buckets[Commands].opensIn(), l.mu.buckets[Bytes].opensIn(), alarmMin)
	if at := l.mu.now + d; l.mu.alarm == 0 || at < l.mu.alarm {
		l.mu.alarm = at
		l.clock.AfterFunc(d, func() { l.ring(at) })
	}
}

// ring handles the alarm that was due at the given time.
func (l *Limiter) ring(at time.Duration) {
	l.update(func() {
		if l.mu.alarm == at {
			l.mu.alarm = 0
		}
	})
}

// SetLimit sets, changes or removes the limit, also for waiting requests. share is the fraction of it that applies
// until SetShare is called.
func (l *Limiter) SetLimit(limit Limit, share float64) {
	l.update(func() {
		for u := range Units {
			l.mu.buckets[u].setLimit(limit.PerSecond[u], limit.Burst, share)
		}
		l.active.Store(limit.PerSecond != Cost{})
	})
}

// SetShare applies a share, which holds until the next call or until GiveUp.
func (l *Limiter) SetShare(u Unit, s Share) { l.update(func() { l.mu.buckets[u].assign(s) }) }

// GiveUp drops the shares and the tokens that were saved with them. share is as for SetLimit.
func (l *Limiter) GiveUp(share float64) {
	l.update(func() {
		for u := range Units {
			b := &l.mu.buckets[u]
			b.share = share
			b.assigned = false
			b.clip()
		}
	})
}

// Usage describes the time since the previous Usage.
type Usage struct {
	Buckets [Units]BucketUsage
	// Limited is the time during which a request waited.
	Limited time.Duration
}

// BucketUsage is the Usage of one Unit.
type BucketUsage struct {
	// Limit is 0 if the unit has no limit.
	Limit uint64
	Share float64
	// Used were taken, Waiting are needed now, and Returned were dropped because the share was reduced.
	Used, Waiting, Returned uint64
	// Limited is the time during which a request waited for this bucket.
	Limited time.Duration
}

// Usage returns the usage and starts the next period.
func (l *Limiter) Usage() (out Usage) {
	l.lock()
	defer l.mu.Unlock()
	for u := range Units {
		b := &l.mu.buckets[u]
		out.Buckets[u] = BucketUsage{uint64(b.limit), b.share, b.used, b.waiting, b.returned, b.limited}
		b.used = 0
		b.returned = 0
		b.limited = 0
	}
	out.Limited = l.mu.limited - l.mu.reported
	l.mu.reported = l.mu.limited
	return out
}

// Status is the state of a Limiter, for metrics.
type Status struct {
	PerSecond Cost
	Shares    [Units]float64
	// Limited is the total time during which a request waited.
	Limited time.Duration
	// Overruns counts the requests that Force has let through.
	Overruns uint64
}

// Status returns the current state.
func (l *Limiter) Status() Status {
	l.lock()
	defer l.mu.Unlock()
	s := Status{Limited: l.mu.limited, Overruns: l.mu.overruns}
	for u := range Units {
		s.PerSecond[u], s.Shares[u] = uint64(l.mu.buckets[u].limit), l.mu.buckets[u].share
	}
	return s
}
