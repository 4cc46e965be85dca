package volumes

import (
	"context"
	"sync"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
)

// inflightChange is a change of reservations that a host has requested, and that may still take effect.
type inflightChange struct {
	of backendKey
	// over returns the reason why the command has ended, nil before.
	over func() error
	// waits are called when the change has taken effect, or never will.
	waits []func()
}

// inflightChanges lets an abort wait for the changes that may still take effect. The zero value is empty.
//
//	Begin ──► sent ──► answered, or withdrawn ──► End
//	            └─ aborted: Fence waits ───────────┘
type inflightChanges struct {
	mu  sync.Mutex
	all map[backendKey]map[*inflightChange]struct{}
}

// Begin adds the change of a command that ends with ctx. If ctx has ended, Begin returns its cause: no Fence would
// wait for the change.
func (s *inflightChanges) Begin(ctx context.Context, of backendKey) (*inflightChange, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	if s.all == nil {
		s.all = map[backendKey]map[*inflightChange]struct{}{}
	}
	if s.all[of] == nil {
		s.all[of] = map[*inflightChange]struct{}{}
	}
	w := &inflightChange{of: of, over: ctx.Err}
	s.all[of][w] = struct{}{}
	return w, nil
}

// End removes w. Call it when w has taken effect, or never will.
func (s *inflightChanges) End(w *inflightChange) {
	s.mu.Lock()
	delete(s.all[w.of], w)
	if len(s.all[w.of]) == 0 {
		delete(s.all, w.of)
	}
	waits := w.waits
	s.mu.Unlock()
	for _, f := range waits {
		f()
	}
}

// Fence calls done, once, when no change whose command had ended before the call can take effect any more.
func (s *inflightChanges) Fence(of backendKey, done func()) {
	s.mu.Lock()
	var ended []*inflightChange
	for w := range s.all[of] {
		if w.over() != nil {
			ended = append(ended, w)
		}
	}
	one := backend.After(len(ended)+1, done)
	for _, w := range ended {
		w.waits = append(w.waits, one)
	}
	s.mu.Unlock()
	one()
}
