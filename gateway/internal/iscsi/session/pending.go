package session

import (
	"slices"
	"sync/atomic"
)

// Package pending holds back the responses of a session until they are true. A response may depend on events
// outside the session: the end of a fence, or a reset that other processes must learn of.
//
//	Fence, Begin ─► Wait ── ends, on any goroutine ─► Wake ─► Look ─┐
//	                                                                ├─► answer given: its waits have ended
//	                                 Tick, Ticks times ─────────────┴─► answer given: its waits may not have ended
//
// A fence goes on after its answer was given without it. Later answers about the same logical unit wait for the
// fence too.

const (
	// FenceTicks is the number of ticks after which an answer is given although one of its waits has not ended.
	FenceTicks = 40
	// pendingResponsesMax bounds the answers that wait, fencesMax the fences that have not ended.
	pendingResponsesMax, fencesMax = 16, 1024
)

// pendingOp is the wait for one event outside the session.
type pendingOp struct {
	unit  uint16 // of a fence: the logical unit
	since uint32 // the tick at which it began
	done  chan struct{}
	waker atomic.Pointer[waker] // nil: the end wakes no session
}

// waker is the only reference from a Wait to its Set, because a Wait may far outlive the Set. It is nil once the
// session has left.
type waker struct{ atomic.Pointer[func()] }

func (w *pendingOp) end() {
	close(w.done)
	if k := w.waker.Load(); k != nil {
		if wake := k.Load(); wake != nil && *wake != nil {
			(*wake)()
		}
	}
}

// doneChannels returns one channel for each of waits, which is closed when that wait has ended.
func doneChannels(waits []*pendingOp) []<-chan struct{} {
	var out []<-chan struct{}
	for _, w := range waits {
		out = append(out, w.done)
	}
	return out
}

func (w *pendingOp) isDone() bool {
	select {
	case <-w.done:
		return true
	default:
		return false
	}
}

// pendingSet holds the waits and held-back answers of a session. Its methods are called with the session's mutex held. The
// zero value with Wake set is ready.
type pendingSet struct {
	// wake is called, on any goroutine, when Look is to be called.
	wake func()

	waker     *waker
	now       uint32 // ticks
	fences    []*pendingOp
	responses []deferredResponse
}

type deferredResponse struct {
	waits []*pendingOp
	since uint32
	send  func(so bool)
}

// begin calls f, which begins an operation and calls done when the operation has ended. done is called once, on any
// goroutine, perhaps before f returns.
func (s *pendingSet) begin(f func(done func())) *pendingOp {
	w := &pendingOp{since: s.now, done: make(chan struct{})}
	f(w.end)
	if s.waker == nil {
		s.waker = &waker{}
		s.waker.Store(&s.wake)
	}
	w.waker.Store(s.waker) // not before: an operation that has already ended needs no wake-up
	return w
}

// fence is Begin for the fence of a logical unit's commands.
func (s *pendingSet) fence(unit uint16, f func(done func())) *pendingOp {
	w := s.begin(f)
	w.unit = unit
	if !w.isDone() {
		s.fences = append(s.fences, w)
	}
	return w
}

// waiting returns the number of answers that wait.
func (s *pendingSet) waiting() int { return len(s.responses) }

// full reports whether the Set can take no more answers.
func (s *pendingSet) full() bool {
	return len(s.responses) >= pendingResponsesMax || len(s.fences) >= fencesMax
}

// all returns the fences that have not ended.
func (s *pendingSet) all() []*pendingOp { return slices.Clone(s.fences) }

// ofUnit returns the fences of a logical unit that have not ended.
func (s *pendingSet) ofUnit(unit uint16) []*pendingOp {
	return slices.DeleteFunc(s.all(), func(w *pendingOp) bool { return w.unit != unit })
}

// recent returns the fences that have not ended and that an answer could still wait for.
func (s *pendingSet) recent() []*pendingOp {
	return slices.DeleteFunc(s.all(), func(w *pendingOp) bool { return s.now-w.since >= FenceTicks })
}

// respond calls give once. The argument is true when all of waits have ended, perhaps at once, and false if that
// takes Ticks ticks.
func (s *pendingSet) respond(waits []*pendingOp, give func(so bool)) {
	a := deferredResponse{waits, s.now, give}
	if a.ready() {
		give(true)
		return
	}
	s.responses = append(s.responses, a)
}

func (a *deferredResponse) ready() bool {
	return !slices.ContainsFunc(a.waits, func(w *pendingOp) bool { return !w.isDone() })
}

// poll gives the answers that are due.
func (s *pendingSet) poll() {
	s.fences = slices.DeleteFunc(s.fences, (*pendingOp).isDone)
	var due []deferredResponse
	s.responses = slices.DeleteFunc(s.responses, func(a deferredResponse) bool {
		is := a.ready() || s.now-a.since >= FenceTicks
		if is {
			due = append(due, a)
		}
		return is
	})
	for _, a := range due {
		a.send(a.ready())
	}
}

// tick advances the time by one tick.
func (s *pendingSet) tick() {
	s.now++
	s.poll()
}

// detach is called when the session has ended and can not be woken. Waits that have not ended then keep no reference
// to it.
func (s *pendingSet) detach() {
	if s.waker != nil {
		s.waker.Store(nil)
	}
}
