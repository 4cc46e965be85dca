package portal

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/session"
	"go.uber.org/zap"
)

// idleMax is the most workers of a session that wait for a task.
const idleMax = 64

// workers run the tasks of a session.
type workers struct {
	r       *runner
	work    chan *session.Task // never closed: a task may be on its way to it
	quit    chan struct{}      // closed when no more tasks come
	idle    atomic.Int32
	running sync.WaitGroup
}

// worker runs tasks, one after the other.
type worker struct {
	mu struct {
		sync.Mutex
		task *session.Task // the running task
	}
}

// start runs a task on a worker that waits, or on a new one.
func (a *workers) start(t *session.Task) {
	if a.idle.Add(-1) >= 0 {
		a.work <- t // has room: each worker that was counted as idle takes one
		return
	}
	a.idle.Add(1)
	a.r.p.counters.workers.Add(1)
	w := &worker{}
	a.r.posted.Lock()
	a.r.posted.workers[w] = struct{}{}
	a.r.posted.Unlock()
	a.running.Add(1)
	go a.labor(w, t)
}

// labor is the life of a worker. It ends when enough others wait, or with the session.
func (a *workers) labor(w *worker, t *session.Task) {
	defer a.running.Done()
	defer func() {
		a.r.posted.Lock()
		defer a.r.posted.Unlock()
		delete(a.r.posted.workers, w)
	}()
	var todo session.Effects
	for n := uint64(1); ; n++ {
		a.begin(w, t)
		a.run(t)
		w.finish()
		a.complete(t, &todo)
		if a.idle.Add(1) > idleMax && a.excess() {
			a.r.p.counters.tasks.Add(n)
			return
		}
		select {
		case t = <-a.work:
		case <-a.quit:
			a.r.p.counters.tasks.Add(n)
			return
		}
	}
}

// begin lets AbortUnit reach t. It also applies earlier resets that the engine does not know yet.
func (a *workers) begin(w *worker, t *session.Task) {
	w.mu.Lock()
	w.mu.task = t
	w.mu.Unlock()
	if !t.Precedes(a.r.resets.Load()) {
		return
	}
	a.r.posted.Lock()
	defer a.r.posted.Unlock()
	for _, u := range a.r.posted.aborts {
		w.interrupt(u, func() {}) // it has written nothing yet
	}
}

// finish is called when the task has run, before it is given back.
func (w *worker) finish() {
	w.mu.Lock()
	w.mu.task = nil
	w.mu.Unlock()
}

// interrupt cancels the task that runs, if the reset u ends it. done is as for Task.Interrupt.
func (w *worker) interrupt(u unitReset, done func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if t := w.mu.task; t != nil && t.On(u.lun) && t.Precedes(u.reset) {
		t.Interrupt(done)
	} else {
		done()
	}
}

// excess removes one worker from the count of idle workers. It returns false if a new task has already claimed the
// worker.
func (a *workers) excess() bool {
	for {
		n := a.idle.Load()
		if n <= 0 {
			return false
		}
		if a.idle.CompareAndSwap(n, n-1) {
			return true
		}
	}
}

// run executes a task. A panic of the backend fails the command and ends the session.
func (a *workers) run(t *session.Task) {
	defer func() {
		if v := recover(); v != nil {
			a.r.panicked("task", v)
			t.Fail(session.ErrBroken)
			a.r.Close(fmt.Errorf("panic: %v", v))
		}
	}()
	t.Run()
}

// complete gives a task back to the engine. If no other task runs, no other status will soon be ready to share the
// write. The worker then sends the status by itself and does not wake the writer.
func (a *workers) complete(t *session.Task, todo *session.Effects) {
	a.r.mu.Lock()
	locked := true
	defer func() {
		if v := recover(); v != nil {
			a.r.panicked("complete", v)
			a.r.breakLocked(locked)
		}
	}()
	var alone *conn
	if !a.r.broken {
		if t.Precedes(a.r.resets.Load()) {
			a.r.abortUnits()
		}
		c := t.Conn() // has sent a command, so its login was answered
		a.r.engine.Complete(t)
		a.r.engine.Effects(todo)
		if a.r.engine.Running() == 0 && len(todo.Write) == 1 && todo.Write[0] == c {
			alone, _ = c.Owner.(*conn)
			todo.Write[0], todo.Write = nil, todo.Write[:0]
		}
	}
	locked = false
	a.r.mu.Unlock()
	a.r.do(todo)
	if alone != nil {
		alone.send()
	}
}

// settleTick is how often settle looks whether tasks have ended.
const settleTick = 5 * time.Millisecond

// settle waits for the tasks that were cancelled, and for the workers.
func (r *runner) settle() {
	for first := true; ; first = false {
		r.mu.Lock()
		n := r.engine.Running()
		broken := r.broken
		r.mu.Unlock()
		if n == 0 || broken { // tasks never come back to an engine that is broken
			break
		}
		if first {
			r.log.Debug("waiting for cancelled tasks", zap.Int("tasks", n))
		}
		time.Sleep(settleTick)
	}
	close(r.workers.quit)
	r.workers.running.Wait()
	r.engine.Forfeit()
}
