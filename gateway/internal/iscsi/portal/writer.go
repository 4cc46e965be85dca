package portal

import (
	"runtime"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// writer sends the engine's PDUs on a connection. Its goroutine sends what the socket did not take immediately.
type writer struct {
	conn *conn
	out  *output
	wake chan struct{} // cap 1: the engine has something to send
	room chan struct{} // cap 1: something was taken to be sent
	gone chan struct{} // closed when the writer's goroutine has returned
	more bool          // the last take left something; guarded by out.mu
}

// send sends as many of the engine's PDUs as the socket takes without blocking, and leaves the rest to the writer.
func (w *writer) send() {
	if !w.out.mu.TryLock() || !w.sendSome() {
		w.signal()
	}
}

// sendSome sends a batch and reports whether nothing is left for the writer. It releases out.mu.
func (w *writer) sendSome() bool {
	defer w.out.mu.Unlock()
	if w.out.dead || len(w.out.rest) > 0 || len(w.out.backlog) > 0 {
		return false
	}
	closed, dropped := w.take(directBytes)
	sent := len(w.out.pdus) == 0 || w.out.sendSome()
	return sent && !w.more && !closed && !dropped
}

// write is the writer's goroutine. It sends the engine's PDUs until the connection is to be closed. A panic ends the
// session.
func (w *writer) write() {
	defer close(w.gone)
	defer w.conn.writing.end()
	defer w.out.end()
	defer func() {
		if v := recover(); v != nil {
			w.conn.panicked("writer", v)
			w.conn.r.breakLocked(false)
			_ = w.conn.nc.Close()
		}
	}()
	for {
		sent, closed, dropped, err := w.writeSome()
		switch {
		case err != nil:
			_ = w.conn.nc.Close() // the reader sees it, and ends the connection
			w.conn.writing.end()
			w.await()
			return
		case sent:
			continue
		case dropped:
			_ = w.conn.nc.Close()
			return
		case closed: // the reader may not know, if another connection ended this one
			_ = w.conn.nc.CloseWrite()
			w.conn.reading.setDeadline(time.Now().Add(lingerTime))
			return
		}
		<-w.wake
		// A woken goroutine runs next, so each status would get a system call of its own. Let the workers that are
		// ready add theirs first.
		runtime.Gosched()
	}
}

// writeSome sends the parts that the reader left, or the backlog, or else the next batch. The writer stops here for a
// handover, and keeps out.mu so that no other goroutine sends.
func (w *writer) writeSome() (sent, closed, dropped bool, err error) {
	w.out.mu.Lock()
	defer w.out.mu.Unlock()
	defer func() { w.out.dead = err != nil || !sent && (closed || dropped) }()
	if w.conn.writing.asked.Load() {
		w.conn.writing.wait()
	}
	if len(w.out.rest) > 0 {
		return true, false, false, w.out.finish(w.out.rest)
	}
	if len(w.out.backlog) > 0 {
		return true, false, false, w.out.sendBacklog()
	}
	closed, dropped = w.take(batchBytes)
	if len(w.out.pdus) > 0 {
		return true, closed, dropped, w.out.send()
	}
	return false, closed, dropped, nil
}

// await takes and discards the engine's PDUs until the engine knows that the connection is lost.
func (w *writer) await() {
	for {
		w.out.mu.Lock()
		closed, _ := w.take(batchBytes)
		n := len(w.out.pdus)
		w.out.release()
		w.out.mu.Unlock()
		switch {
		case n > 0:
			continue
		case closed:
			return
		}
		<-w.wake
	}
}

// take gets a batch of about the given size from the engine. closed reports whether the connection should be closed
// once the queue is empty, and dropped whether it should be closed immediately. The caller holds out.mu.
func (w *writer) take(bytes int) (closed, dropped bool) {
	r := w.conn.r
	r.mu.Lock()
	locked := true
	defer func() {
		if locked { // a panic
			r.mu.Unlock()
		}
	}()
	closed, w.more = true, false
	if !r.broken {
		w.out.pdus = w.conn.engine.Take(w.out.pdus[:0], bytes)
		w.more = w.conn.engine.Waiting() > 0
		closed, dropped = w.conn.engine.Closed(), w.conn.engine.Dropped()
		r.engine.Effects(&w.out.todo)
	}
	locked = false
	r.mu.Unlock()
	r.do(&w.out.todo)
	w.madeRoom()
	return closed, dropped
}

// madeRoom wakes a reader that waits for the send queue.
func (w *writer) madeRoom() {
	wait.Signal(w.room)
}

// signal wakes the writer.
func (w *writer) signal() {
	wait.Signal(w.wake)
}
