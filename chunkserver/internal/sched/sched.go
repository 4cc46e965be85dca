// Package sched starts and blocks the goroutines of a chunkserver, so that a simulation can substitute its own
// scheduler for Go's:
//
//	multiraft, groupcommit
//	          |
//	   Clock, Bell, Recv ──── nil Scheduler: goroutines, select, timers
//	                     └─── simulation: one goroutine at a time, in a chosen order, on simulated time
//
// Users must start goroutines with Tasks, block only through this package, and hold no lock while blocked. A Scheduler
// that runs one goroutine at a time until it blocks can then reproduce a run exactly.
package sched

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// ErrStopped is returned when the stopped channel is closed.
var ErrStopped = errors.New("sched: stopped")

// Scheduler runs goroutines in place of the Go runtime.
type Scheduler interface {
	// Now is monotonic and never 0.
	Now() time.Duration
	// Go schedules f to run as its own goroutine.
	Go(f func())
	// Park suspends the calling goroutine until ready returns true or, if until is not 0, Now reaches it. ready is
	// called on other goroutines and must have no side effects.
	Park(ready func() bool, until time.Duration)
}

// Clock is the time and the scheduler of one process.
type Clock struct {
	start time.Time
	sim   Scheduler
}

// NewClock returns a clock for a scheduler. Nil means the Go runtime.
func NewClock(s Scheduler) *Clock { return &Clock{start: time.Now(), sim: s} }

// Now returns the time since NewClock, or the scheduler's time. It is never 0.
func (c *Clock) Now() time.Duration {
	if c.sim != nil {
		return c.sim.Now()
	}
	return time.Since(c.start) + 1
}

// Sleep waits for d. It returns early with ctx's error, or with ErrStopped if stopped is closed.
func (c *Clock) Sleep(ctx context.Context, d time.Duration, stopped <-chan struct{}) error {
	if c.sim != nil {
		c.sim.Park(func() bool { return ctx.Err() != nil || wait.Ready(stopped) }, c.Now()+d)
		return why(ctx, stopped)
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-stopped:
		return ErrStopped
	}
}

// pending reports whether ch has a value or is closed, without consuming the value.
func pending(ch <-chan struct{}) bool { return len(ch) > 0 || wait.Ready(ch) }

func why(ctx context.Context, stopped <-chan struct{}) error {
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case wait.Ready(stopped):
		return ErrStopped
	}
	return nil
}

// Recv receives a value from ch, which must be buffered. It returns early with ctx's error, or with ErrStopped if
// stopped is closed. stopped may be nil.
func Recv[T any](ctx context.Context, c *Clock, ch <-chan T, stopped <-chan struct{}) (v T, err error) {
	if c.sim != nil {
		c.sim.Park(func() bool { return len(ch) > 0 || ctx.Err() != nil || wait.Ready(stopped) }, 0)
		select {
		case v = <-ch:
			return v, nil
		default:
			return v, why(ctx, stopped)
		}
	}
	select {
	case v = <-ch:
		return v, nil
	case <-ctx.Done():
		return v, ctx.Err()
	case <-stopped:
		return v, ErrStopped
	}
}

// Done waits until ctx is done.
func (c *Clock) Done(ctx context.Context) {
	if c.sim != nil {
		c.sim.Park(func() bool { return ctx.Err() != nil }, 0)
		return
	}
	<-ctx.Done()
}

// Bell wakes a single waiting goroutine. A ring is remembered until the next wait, and several rings coalesce into one.
type Bell struct {
	c    *Clock
	rung chan struct{}
	// The rest belongs to the goroutine that waits. timer signals expired at due, or is stopped if due is 0.
	timer   *time.Timer
	expired chan struct{}
	due     time.Duration
}

// NewBell returns a bell.
func (c *Clock) NewBell() *Bell {
	return &Bell{c: c, rung: make(chan struct{}, 1), expired: make(chan struct{}, 1)}
}

// Ring wakes the waiting goroutine, or the next one that waits. It does not block.
func (b *Bell) Ring() { wait.Signal(b.rung) }

// Wait returns when the bell rings, the clock reaches until, or ctx is done.
func (b *Bell) Wait(ctx context.Context, until time.Duration) { b.WaitOr(ctx, until, nil, nil) }

// WaitOr is like Wait, but also returns when x or y delivers a value or is closed, and reports which. Either may be
// nil.
func (b *Bell) WaitOr(ctx context.Context, until time.Duration, x, y <-chan struct{}) (gotX, gotY bool) {
	if s := b.c.sim; s != nil {
		s.Park(func() bool { return len(b.rung) > 0 || ctx.Err() != nil || pending(x) || pending(y) }, until)
		wait.Ready(b.rung) // consumes the ring
		return wait.Ready(x), wait.Ready(y)
	}
	for {
		b.expireBy(until)
		select {
		case <-b.expired:
			b.due = 0
			if b.c.Now() < until {
				continue // the deadline of an earlier wait
			}
		case <-b.rung:
		case <-ctx.Done():
		case <-x:
			gotX = true
		case <-y:
			gotY = true
		}
		return gotX, gotY
	}
}

// expireBy makes the timer expire no later than until. It keeps running between waits, because most of them end with a
// ring, and setting a timer costs more than the rest of a wait.
func (b *Bell) expireBy(until time.Duration) {
	if b.due != 0 && b.due <= until {
		return
	}
	b.due = until
	if b.timer == nil {
		b.timer = time.AfterFunc(until-b.c.Now(), func() { wait.Signal(b.expired) })
		return
	}
	b.timer.Reset(until - b.c.Now())
}

// Tasks are goroutines that are stopped together.
type Tasks struct {
	c      *Clock
	wg     sync.WaitGroup
	left   int             // a Scheduler's tasks that have not returned
	ctx    context.Context //nolint:containedctx // Stop ends it
	cancel context.CancelFunc
}

// NewTasks returns an empty set.
func (c *Clock) NewTasks() *Tasks {
	t := &Tasks{c: c}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	return t
}

// Run starts f with a context that Stop cancels.
func (t *Tasks) Run(f func(context.Context)) {
	if s := t.c.sim; s != nil {
		t.left++
		s.Go(func() {
			f(t.ctx)
			t.left--
		})
		return
	}
	t.wg.Go(func() { f(t.ctx) })
}

// Stop cancels the tasks and waits for them to return.
func (t *Tasks) Stop() {
	t.cancel()
	if s := t.c.sim; s != nil {
		s.Park(func() bool { return t.left == 0 }, 0)
		return
	}
	t.wg.Wait()
}
