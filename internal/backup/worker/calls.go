package worker

import (
	"sync"
	"time"
)

// directoryCall is a call of a directory that has not returned.
type directoryCall struct {
	url   string
	began time.Time
}

// callSet holds the calls for which a worker waits. A call on a hung mount outlives its step. Package bucket limits
// their number. The zero value is empty.
type callSet struct {
	mu struct {
		sync.Mutex
		calls map[*directoryCall]struct{}
	}
}

// begin adds a call of the directory at url, and returns the function that removes it.
func (s *callSet) begin(url string) (end func()) {
	c := &directoryCall{url: url, began: time.Now()}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.calls == nil {
		s.mu.calls = map[*directoryCall]struct{}{}
	}
	s.mu.calls[c] = struct{}{}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.mu.calls, c)
	}
}

// waitingMs returns the age of the oldest call of each directory, in milliseconds.
func (s *callSet) waitingMs() map[string]uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	ages := map[string]uint64{}
	for c := range s.mu.calls {
		ages[c.url] = max(ages[c.url], uint64(time.Since(c.began).Milliseconds()))
	}
	return ages
}
