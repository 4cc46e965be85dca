package portal

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/session"
	"go.uber.org/zap"
)

// workers run the tasks of a session. As many may be idle as the session's window has commands, because a new goroutine
// has to grow its stack first.
type workers struct {
	r       *runner
	work    chan *session.Task // never closed, because a send may be in progress
	quit    chan struct{}      // closed when there will be no more tasks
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

// start runs a task on an idle worker, or on a new one.
func (a *workers) start(t *session.Task) {
	if a.idle.Add(-1) >= 0 {
		a.work <- t // does not block: each worker counted as idle receives one task
		return
	}
	a.idle.Add(1)
	w := &worker{}
	a.r.posted.Lock()
	a.r.posted.workers[w] = struct{}{}
	a.r.posted.Unlock()
	a.running.Add(1)
	go a.loop(w, t)
}

// loop is a worker's goroutine. It exits when enough other workers are idle, or when the session ends.
func (a *workers) loop(w *worker, t *session.Task) {
	defer a.running.Done()
	defer func() {
		a.r.posted.Lock()
		defer a.r.posted.Unlock()
		delete(a.r.posted.workers, w)
	}()
	var todo session.Effects
	for {
		a.begin(w, t)
		a.run(t)
		w.finish()
		a.complete(t, &todo)
		if int(a.idle.Add(1)) > cap(a.work) && a.excess() {
			return
		}
		select {
		case t = <-a.work:
		case <-a.quit:
			return
		}
	}
}

// begin makes t visible to AbortUnit. It also applies earlier resets that the engine has not seen yet.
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

// finish is called after the task has run, before it is returned to the engine.
func (w *worker) finish() {
	w.mu.Lock()
	w.mu.task = nil
	w.mu.Unlock()
}

// interrupt cancels the running task if the reset u affects it. done is as for Task.Interrupt.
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

// complete returns a task to the engine. If no other task is running, no other status will be ready soon to share the
// write, so the worker sends the status itself instead of waking the writer.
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
		c := t.Conn() // it has sent a command, so its login is complete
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

// stopWorkersTick is the polling interval of stopWorkers.
const stopWorkersTick = 5 * time.Millisecond

// stopWorkers waits for the canceled tasks and then for the workers.
func (r *runner) stopWorkers() {
	for first := true; ; first = false {
		r.mu.Lock()
		n := r.engine.Running()
		broken := r.broken
		r.mu.Unlock()
		if n == 0 || broken { // tasks never return to a broken engine
			break
		}
		if first {
			r.log.Debug("waiting for cancelled tasks", zap.Int("tasks", n))
		}
		time.Sleep(stopWorkersTick)
	}
	close(r.workers.quit)
	r.workers.running.Wait()
	r.engine.Forfeit()
}
