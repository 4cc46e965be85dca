package session

import (
	"slices"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

const (
	// FenceTicks is the number of ticks after which a response is sent even if an operation that it waits for is
	// unfinished.
	FenceTicks = 40
	// pendingResponsesMax limits the waiting responses, and fencesMax the unfinished fences.
	pendingResponsesMax, fencesMax = 16, 1024
)

// pendingOp is an operation outside the session that a response may wait for.
type pendingOp struct {
	unit  uint16 // for a fence, its logical unit
	since uint32 // the tick at which it began
	done  chan struct{}
	waker atomic.Pointer[waker] // nil: completion wakes no session
}

// waker is the only reference from a pendingOp to its pendingSet, which it may long outlive. It is cleared by detach.
type waker struct{ atomic.Pointer[func()] }

func (w *pendingOp) end() {
	close(w.done)
	if k := w.waker.Load(); k != nil {
		if wake := k.Load(); wake != nil && *wake != nil {
			(*wake)()
		}
	}
}

// doneChannels returns, for each of waits, a channel that is closed when it completes.
func doneChannels(waits []*pendingOp) []<-chan struct{} {
	var out []<-chan struct{}
	for _, w := range waits {
		out = append(out, w.done)
	}
	return out
}

func (w *pendingOp) isDone() bool {
	return wait.Ready(w.done)
}

// pendingSet holds back a session's responses until what they report is true. A response may depend on operations
// outside the session: a fence, or a reset that other processes must learn of.
//
//	fence, begin ─► pendingOp ── completes ─► wake ─► poll ─┐
//	                                                        ├─► response sent: its operations are complete
//	                      tick, FenceTicks times ───────────┴─► response sent: they may be unfinished
//
// A fence keeps running after its response has timed out, and later responses about the same logical unit wait for it
// too.
//
// The methods are called with the session's mutex held. The zero value is ready to use once wake is set.
type pendingSet struct {
	// wake is called, on any goroutine, when poll should be called.
	wake func()

	waker     *waker
	now       uint32 // ticks
	fences    []*pendingOp
	responses []deferredResponse
}

type deferredResponse struct {
	waits []*pendingOp
	since uint32
	send  func(complete bool)
}

// begin calls f, which starts an operation and calls done when it completes. done is called once, on any goroutine,
// possibly before f returns.
func (s *pendingSet) begin(f func(done func())) *pendingOp {
	w := &pendingOp{since: s.now, done: make(chan struct{})}
	f(w.end)
	if s.waker == nil {
		s.waker = &waker{}
		s.waker.Store(&s.wake)
	}
	w.waker.Store(s.waker) // not earlier: an operation that has already completed needs no wake-up
	return w
}

// fence is begin for the fence of a logical unit's commands.
func (s *pendingSet) fence(unit uint16, f func(done func())) *pendingOp {
	w := s.begin(f)
	w.unit = unit
	if !w.isDone() {
		s.fences = append(s.fences, w)
	}
	return w
}

// waiting returns the number of waiting responses.
func (s *pendingSet) waiting() int { return len(s.responses) }

// full reports whether the set can take no more responses.
func (s *pendingSet) full() bool {
	return len(s.responses) >= pendingResponsesMax || len(s.fences) >= fencesMax
}

// all returns the unfinished fences.
func (s *pendingSet) all() []*pendingOp { return slices.Clone(s.fences) }

// ofUnit returns the unfinished fences of a logical unit.
func (s *pendingSet) ofUnit(unit uint16) []*pendingOp {
	return slices.DeleteFunc(s.all(), func(w *pendingOp) bool { return w.unit != unit })
}

// recent returns the unfinished fences that are younger than FenceTicks.
func (s *pendingSet) recent() []*pendingOp {
	return slices.DeleteFunc(s.all(), func(w *pendingOp) bool { return s.now-w.since >= FenceTicks })
}

// respond calls send once: with true when all of waits have completed, possibly immediately, or with false after
// FenceTicks ticks. Earlier responses that are due go first, so the response to an abort follows the status of its command.
func (s *pendingSet) respond(waits []*pendingOp, send func(complete bool)) {
	s.responses = append(s.responses, deferredResponse{waits, s.now, send})
	s.poll()
}

func (a *deferredResponse) ready() bool {
	return !slices.ContainsFunc(a.waits, func(w *pendingOp) bool { return !w.isDone() })
}

// poll sends the responses that are due.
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

// detach is called when the session has ended and cannot be woken. Unfinished operations then keep no reference to it.
func (s *pendingSet) detach() {
	if s.waker != nil {
		s.waker.Store(nil)
	}
}
