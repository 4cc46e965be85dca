package volumes

import (
	"context"
	"sync"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
)

// inflightChange is a reservation change that a host has requested and that may still take effect.
type inflightChange struct {
	of backendKey
	// ctxErr returns the error of the command's context, which is nil until the command ends.
	ctxErr func() error
	// message is the request. It is set before the request is sent.
	message *metav1.ReserveRequest
	// waits are called when the change has taken effect or never will.
	waits []func()
}

// inflightChanges lets an abort wait for the changes that may still take effect. The zero value is empty.
//
//	Begin ──► sent ──► acknowledged or withdrawn ──► End
//	            └─ aborted: Fence waits ──────────────┘
type inflightChanges struct {
	mu  sync.Mutex
	all map[backendKey]map[*inflightChange]struct{}
}

// Begin registers a change for the command of ctx. If ctx has already ended, it returns the cause, because no Fence
// would wait for the change.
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
	w := &inflightChange{of: of, ctxErr: ctx.Err}
	s.all[of][w] = struct{}{}
	return w, nil
}

func (s *inflightChanges) setMessage(w *inflightChange, m *metav1.ReserveRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w.message = m
}

// has reports whether a change of a backend may still take effect.
func (s *inflightChanges) has(of backendKey) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.all[of]) > 0
}

// messages returns the requests that may have been sent.
func (s *inflightChanges) messages() (out []*metav1.ReserveRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, changes := range s.all {
		for w := range changes {
			if w.message != nil {
				out = append(out, w.message)
			}
		}
	}
	return out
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

// Fence calls done once, when no change whose command ended before the call can still take effect.
func (s *inflightChanges) Fence(of backendKey, done func()) {
	s.mu.Lock()
	var ended []*inflightChange
	for w := range s.all[of] {
		if w.ctxErr() != nil {
			ended = append(ended, w)
		}
	}
	one := backend.Countdown(len(ended)+1, done)
	for _, w := range ended {
		w.waits = append(w.waits, one)
	}
	s.mu.Unlock()
	one()
}
