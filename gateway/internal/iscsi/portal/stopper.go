package portal

import (
	"sync"
	"sync/atomic"
	"time"
)

// stopper stops the goroutine that reads, writes or accepts on a socket, and lets it continue where it was. It
// interrupts the goroutine's I/O with a deadline in the past, which leaves the socket and its bytes untouched.
type stopper struct {
	// set sets the deadline of the goroutine's I/O.
	set func(time.Time) error
	// asked is true from stop to release. It lets a goroutine that does no I/O check without the lock.
	asked atomic.Bool

	mu struct {
		sync.Mutex
		released chan struct{} // closed by release; nil unless asked
		stopped  bool          // the goroutine is in wait
		ended    bool
		deadline time.Time // the deadline that applies unless asked
	}
}

// stop asks the goroutine to stop, and reports whether it has stopped or ended. What a stopped goroutine owns may be
// used until release.
func (s *stopper) stop() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.released == nil && !s.mu.ended {
		s.mu.released = make(chan struct{})
		s.asked.Store(true)
		_ = s.set(time.Unix(1, 0)) // fails if the socket is closed, which interrupts the goroutine too
	}
	return s.mu.stopped || s.mu.ended
}

// release reverses stop.
func (s *stopper) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.released == nil {
		return
	}
	if !s.mu.ended {
		_ = s.set(s.mu.deadline)
	}
	s.asked.Store(false)
	close(s.mu.released)
	s.mu.released = nil
	s.mu.stopped = false
}

// wait is called by the goroutine after a timeout, or when asked is set. It blocks while the goroutine is to stay
// stopped. It returns false if the deadline of setDeadline has passed.
func (s *stopper) wait() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.mu.released != nil {
		released := s.mu.released
		s.mu.stopped = true
		s.mu.Unlock()
		<-released
		s.mu.Lock()
	}
	return s.mu.deadline.IsZero() || time.Now().Before(s.mu.deadline)
}

// setDeadline sets a deadline that ends the goroutine's I/O with an error.
func (s *stopper) setDeadline(t time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.deadline = t
	if s.mu.released == nil {
		_ = s.set(t)
	}
}

// end is called by the goroutine when it has finished with the socket.
func (s *stopper) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.ended = true
}

// ended reports whether end has been called.
func (s *stopper) ended() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.ended
}
