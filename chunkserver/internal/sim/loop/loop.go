// Package loop runs the goroutines of a simulated system one at a time, on simulated time, in an order determined by a
// seed.
//
//	Spawn ─► task ──Park──► waits ──ready, or its owner's clock──► drawn from the runnable tasks ──► runs until it parks
//	After ─► event ───────────────── no task can run: time advances ───► runs at its time
//
// A task is a coroutine (iter.Pull). It belongs to an Owner, and its waits use the owner's clock. An owner may be
// suspended for a while, or die, in which case its tasks are unwound where they wait. The loop never reads the real
// time, and starts nothing that runs concurrently with it.
//
// A task's work between two waits is one step. A loop that exceeds StepsMax steps is halted as a livelock. A step that
// blocks on something that only another task can do never ends, and blocks everything. The loop cannot detect that, so
// another goroutine does (Watch).
package loop

import (
	"container/heap"
	"fmt"
	"iter"
	"math/rand/v2"
	"runtime/debug"
	"sync/atomic"
	"time"
)

const (
	// StepsMax limits the steps of a loop.
	StepsMax = 2_000_000
	// lagEvery and lagMax: one wait in lagEvery ends up to lagMax late, like that of a goroutine that gets no
	// processor.
	lagEvery = 64
	lagMax   = 30 * time.Millisecond
)

// Owner is a part of the simulated system with tasks and a clock, such as a process.
type Owner interface {
	// Clock returns the time that the owner's tasks see. TrueTime returns the true time at which Clock shows at.
	Clock() time.Duration
	TrueTime(at time.Duration) time.Duration
	// Stopped reports whether the owner's tasks are suspended, and Dead whether they have ended permanently.
	Stopped() bool
	Dead() bool
}

// Task is a goroutine of the simulated system.
type Task struct {
	owner Owner // nil: the task sees the true time
	name  string
	next  func() (struct{}, bool)
	stop  func()
	yield func(struct{}) bool
	// The task goes on when ready returns true or its owner's clock reaches until, but not before the time lag.
	ready func() bool
	until time.Duration
	lag   time.Duration
	dying bool
	done  bool
}

// Name returns the name passed to Spawn.
func (t *Task) Name() string { return t.name }

// Dying reports whether the task is being unwound, in which case it must not wait.
func (t *Task) Dying() bool { return t.dying }

// killed unwinds a task.
type killed struct{}

// Kill unwinds the running task, whose owner has died.
func Kill() { panic(killed{}) }

// PanicError reports the panic of a task.
type PanicError struct {
	Task  string
	Value any
	Stack []byte
}

func (e *PanicError) Error() string { return fmt.Sprintf("%s: panic: %v", e.Task, e.Value) }

// event happens at a time.
type event struct {
	at  time.Duration
	seq uint64
	run func()
}

type events []event

func (e events) Len() int { return len(e) }
func (e events) Less(i, j int) bool {
	return e[i].at < e[j].at || e[i].at == e[j].at && e[i].seq < e[j].seq
}
func (e events) Swap(i, j int) { e[i], e[j] = e[j], e[i] }
func (e *events) Push(x any)   { *e = append(*e, x.(event)) }
func (e *events) Pop() any {
	old := *e
	last := old[len(old)-1]
	old[len(old)-1] = event{}
	*e = old[:len(old)-1]
	return last
}

// Loop is a simulated system. It is used by one goroutine, in which the tasks take turns.
type Loop struct {
	// Now is the true time, Steps orders the events, Trace is a hash of all events.
	Now   time.Duration
	Steps uint64
	Trace uint64
	// Broken is set when a task has panicked. That task may hold locks.
	Broken bool

	choose *rand.Rand // which task runs next, and how long one lags
	// between is called between two steps, found with each error.
	between func()
	found   func(error)
	halted  bool
	beat    atomic.Uint64
	queue   events
	seq     uint64
	tasks   []*Task
	ready   []*Task
	cur     *Task
}

// New returns a loop that starts at time now. between runs between steps, and found receives each error.
func New(now time.Duration, choose *rand.Rand, between func(), found func(error)) *Loop {
	return &Loop{Now: now, choose: choose, between: between, found: found}
}

// Halt makes Until return. After that, tasks are only unwound.
func (l *Loop) Halt() { l.halted = true }

// Current returns the running task, or nil during an event.
func (l *Loop) Current() *Task { return l.cur }

// Note mixes an event into the trace.
func (l *Loop) Note(vs ...uint64) {
	for _, v := range vs {
		l.Trace = (l.Trace ^ v) * 0x100000001b3
		l.Trace ^= l.Trace >> 29
	}
}

// After schedules f to run after d.
func (l *Loop) After(d time.Duration, f func()) {
	l.seq++
	heap.Push(&l.queue, event{at: l.Now + d, seq: l.seq, run: f})
}

// Spawn creates a task, which starts when the scheduler picks it.
func (l *Loop) Spawn(owner Owner, name string, f func()) {
	t := &Task{owner: owner, name: name}
	t.next, t.stop = iter.Pull(func(yield func(struct{}) bool) {
		t.yield = yield
		defer func() {
			if r := recover(); r != nil && r != (killed{}) {
				l.Broken = true
				l.found(&PanicError{Task: t.name, Value: r, Stack: debug.Stack()})
			}
		}()
		f()
	})
	l.tasks = append(l.tasks, t)
}

// Park suspends the running task until ready returns true or, if until is not 0, its owner's clock reaches it.
func (l *Loop) Park(ready func() bool, until time.Duration) {
	t := l.cur
	if t.dying || t.owner != nil && t.owner.Dead() {
		panic(killed{})
	}
	t.ready, t.until = ready, until
	if l.choose.IntN(lagEvery) == 0 {
		t.lag = l.Now + time.Duration(l.choose.Int64N(int64(lagMax)))
	}
	ok := t.yield(struct{}{})
	t.ready = nil
	t.until = 0
	t.lag = 0
	if !ok || t.dying {
		t.dying = true
		panic(killed{})
	}
}

// Sleep suspends the running task for d.
func (l *Loop) Sleep(d time.Duration) { l.Park(Never, l.Clock()+d) }

// Never is a condition for Park that is never true.
func Never() bool { return false }

// Clock is the time that the running task sees.
func (l *Loop) Clock() time.Duration {
	if l.cur == nil {
		return l.Now
	}
	return l.clock(l.cur.owner)
}

// clock is the time that an owner's tasks see.
func (l *Loop) clock(o Owner) time.Duration {
	if o == nil {
		return l.Now
	}
	return o.Clock()
}

// runnable reports whether a task can go on; now is the time of its owner's clock.
func (l *Loop) runnable(t *Task, now time.Duration) bool {
	if t.done || t.owner != nil && t.owner.Stopped() || t.lag > l.Now {
		return false
	}
	if t.ready == nil || t.ready() {
		return true
	}
	return t.until != 0 && now >= t.until
}

// step counts a step, and halts an endless loop.
func (l *Loop) step() {
	l.beat.Add(1)
	l.Steps++
	if l.Steps == StepsMax {
		l.Halt()
		l.found(fmt.Errorf("more than %d steps", StepsMax))
	}
}

// resume runs a task until it parks or ends.
func (l *Loop) resume(t *Task) {
	l.cur = t
	if _, ok := t.next(); !ok {
		t.done = true
	}
	l.cur = nil
}

// end unwinds a task that waits.
func (l *Loop) end(t *Task) {
	if t.done {
		return
	}
	t.dying = true
	l.cur = t
	t.stop()
	l.cur = nil
	t.done = true
	l.beat.Add(1)
}

// End unwinds an owner's tasks in creation order.
func (l *Loop) End(owner Owner) {
	for i := 0; i < len(l.tasks); i++ {
		if l.tasks[i].owner == owner {
			l.end(l.tasks[i])
		}
	}
}

// Close unwinds all tasks and forgets all events.
func (l *Loop) Close() {
	for i := 0; i < len(l.tasks); i++ {
		l.end(l.tasks[i])
	}
	l.tasks = nil
	l.ready = nil
	l.queue = nil
}

// Until runs the loop until done returns true. It returns false if the deadline comes first or the loop is halted.
func (l *Loop) Until(deadline time.Duration, done func() bool) bool {
	for {
		l.between()
		switch {
		case l.halted:
			return false
		case done():
			return true
		}
		l.look()
		if len(l.ready) > 0 {
			i := l.choose.IntN(len(l.ready))
			l.step()
			l.Note(l.Steps, uint64(i), uint64(len(l.ready)))
			l.resume(l.ready[i])
			continue
		}
		if !l.advance(deadline) {
			return !l.halted && done()
		}
	}
}

// look finds the runnable tasks and forgets the ended ones.
func (l *Loop) look() {
	l.ready = l.ready[:0]
	live := l.tasks[:0]
	owner := Owner(nil)
	now := l.Now // kept from one task to the next, since most have the same owner
	for _, t := range l.tasks {
		if t.done {
			continue
		}
		live = append(live, t)
		if t.owner != owner {
			owner, now = t.owner, l.clock(t.owner)
		}
		if l.runnable(t, now) {
			l.ready = append(l.ready, t)
		}
	}
	clear(l.tasks[len(live):])
	l.tasks = live
}

// advance moves the time to the next event or the end of the next wait, and runs the events. It returns false at the
// deadline.
func (l *Loop) advance(deadline time.Duration) bool {
	next := deadline
	if len(l.queue) > 0 {
		next = min(next, l.queue[0].at)
	}
	for _, t := range l.tasks {
		switch {
		case t.done || t.owner != nil && t.owner.Stopped():
		case t.lag > l.Now:
			next = min(next, t.lag)
		case t.until != 0 && t.owner == nil:
			next = min(next, max(t.until, l.Now))
		case t.until != 0:
			next = min(next, max(t.owner.TrueTime(t.until), l.Now))
		}
	}
	l.Now = next
	l.Note(uint64(l.Now))
	for !l.halted && len(l.queue) > 0 && l.queue[0].at <= l.Now {
		e := heap.Pop(&l.queue).(event)
		l.step()
		e.run()
		l.between()
	}
	return l.Now < deadline
}
