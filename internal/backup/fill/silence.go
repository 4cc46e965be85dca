package fill

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// silenceMax is how long a pass waits for its source before it reports trouble.
const silenceMax = 10 * time.Second

var errSilent = ofSource(fmt.Errorf("the source has not responded for %v", silenceMax))

// silence notices a source that does not respond to the calls of a pass. The wait for the bandwidth limit does not count.
type silence struct {
	mu             sync.Mutex
	calls, limited int
	// since is zero while no response is awaited. A call that is canceled still awaits one.
	since time.Time
}

// call calls f, which calls the source.
func (s *silence) call(ctx context.Context, f func()) {
	s.change(func() {
		s.calls++
		if s.since.IsZero() {
			s.since = time.Now()
		}
	})
	f()
	s.change(func() {
		s.calls--
		if ctx.Err() == nil {
			s.restart()
		}
	})
}

// limit calls f, which waits for the bandwidth limit.
func (s *silence) limit(f func()) {
	s.change(func() { s.limited++ })
	f()
	s.change(func() {
		s.limited--
		s.restart()
	})
}

func (s *silence) change(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *silence) restart() {
	s.since = time.Time{}
	if s.calls > 0 {
		s.since = time.Now()
	}
}

func (s *silence) lasts() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.limited == 0 && !s.since.IsZero() && time.Since(s.since) >= silenceMax
}
