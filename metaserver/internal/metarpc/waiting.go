package metarpc

import (
	"context"
	"sync"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/awaited"
)

// callsInFlight holds a term's administrative calls in flight, by request name.
type callsInFlight struct {
	mu    sync.Mutex
	calls map[string]*awaited.Call
}

// callKey returns the key of a request name. Each limited user has names of their own.
func callKey(ctx context.Context, name string) string {
	if s := scopeOf(ctx); s != nil {
		return s.User + " " + name
	}
	return " " + name
}

// begin adds a call and returns its context. A second attempt of a call replaces the first.
func (w *callsInFlight) begin(ctx context.Context, name string) (in context.Context, end func()) {
	if name == "" {
		return ctx, func() {}
	}
	name = callKey(ctx, name)
	in, call := awaited.Watch(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.calls == nil {
		w.calls = map[string]*awaited.Call{}
	}
	w.calls[name] = call
	return in, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.calls[name] == call {
			delete(w.calls, name)
		}
	}
}

// of returns a call in flight, or nil.
func (w *callsInFlight) of(name string) *awaited.Call {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.calls[name]
}

func (a *adminServer) ShowAwaited(ctx context.Context, r *metav1.ShowAwaitedRequest) (*metav1.ShowAwaitedReply, error) {
	out := &metav1.ShowAwaitedReply{}
	if c := termOf(ctx).waiting.of(callKey(ctx, r.GetRequest())); c != nil {
		out.Awaited = c.Now(ctx, 0)
		out.Running = true
	}
	out.Applied = termOf(ctx).NameApplied(r.GetRequest()) // afterwards, or a call that is just ending would be neither
	return out, nil
}
