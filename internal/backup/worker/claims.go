package worker

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
)

const (
	// longMax is the number of places for any slice or prune, and spareMax that for those which the metaserver lets pass
	// them. shortMax is the number of places for the other steps. Together they bound the worker's memory.
	longMax, spareMax, shortMax = 2, 2, 4
	// claimsMax limits all claims, including those of long steps that wait for their turn.
	claimsMax = 64
)

// progress is what a running step reports. It is safe for concurrent use.
type progress struct {
	// work has the volume data that is done.
	work repository.Progress
	// transferred is in bytes to and from the repository.
	transferred atomic.Uint64
	// trouble is the error that is being retried, or nil.
	trouble atomic.Pointer[string]
}

// claim is a step from its assignment until its goroutine returns.
type claim struct {
	id   uint64
	long bool
	// lost is done when the metaserver has taken the claim away, and lose makes it so.
	lost     context.Context
	lose     context.CancelFunc
	progress progress
}

// isLong reports whether a step may run for minutes.
func isLong(a *metav1.Assignment) bool {
	return a.GetStep() == metav1.WorkStep_WORK_STEP_SLICE || a.GetSpec().GetPrune() != nil
}

// room says which kinds of steps a worker can take.
type room struct{ long, spare, short bool }

// claimSet holds a worker's claims. A lost claim occupies its place until its step returns, because it still uses memory.
type claimSet struct {
	// turns is the semaphore of the long steps.
	turns chan struct{}

	mu struct {
		sync.Mutex
		claims map[*claim]struct{}
		// removed is closed and replaced when a claim is removed.
		removed chan struct{}
	}
}

func newClaimSet() *claimSet {
	s := &claimSet{turns: make(chan struct{}, longMax+spareMax)}
	s.mu.claims = map[*claim]struct{}{}
	s.mu.removed = make(chan struct{})
	return s
}

// add adds the claim of an assignment. It counts as lost when ctx is done.
func (s *claimSet) add(ctx context.Context, a *metav1.Assignment) *claim {
	c := &claim{id: a.GetClaim(), long: isLong(a)}
	c.lost, c.lose = context.WithCancel(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.claims[c] = struct{}{}
	return c
}

func (s *claimSet) remove(c *claim) {
	c.lose()
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.mu.claims, c)
	close(s.mu.removed)
	s.mu.removed = make(chan struct{})
}

// all returns the claims, and a channel that is closed when one of them is removed.
func (s *claimSet) all() ([]*claim, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.mu.claims)), s.mu.removed
}

// held returns the claims that are not lost.
func (s *claimSet) held() []*claim {
	all, _ := s.all()
	return slices.DeleteFunc(all, func(c *claim) bool { return c.lost.Err() != nil })
}

// room returns the room for further steps, and a channel that is closed when it may have grown.
func (s *claimSet) room() (room, <-chan struct{}) {
	all, removed := s.all()
	long := 0
	for _, c := range all {
		if c.long {
			long++
		}
	}
	return room{long: long < longMax, spare: long < longMax+spareMax, short: len(all)-long < shortMax && len(all) < claimsMax}, removed
}

// awaitEmpty waits until all claims are removed, and reports false if that takes longer than limit.
func (s *claimSet) awaitEmpty(limit time.Duration) bool {
	late := time.After(limit)
	for {
		all, removed := s.all()
		if len(all) == 0 {
			return true
		}
		select {
		case <-removed:
		case <-late:
			return false
		}
	}
}
