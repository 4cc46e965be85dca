package metarpc

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// resetWait bounds how long a logical unit reset waits for the gateways, from the moment it was stored. The gateway
	// that sent the reset promises to wait longer.
	resetWait = 1200 * time.Millisecond
	// resetHold bounds how long another gateway waits for the sender's AwaitReset.
	resetHold = 250 * time.Millisecond
)

// resetKey identifies a reset: the volume, and the version of the reservations after it.
type resetKey struct {
	volume  layout.VolumeID
	version uint64
}

// resets tracks the resets of one term whose responses may still be pending. Another gateway may abort its commands for
// a reset only while the response to the host is certain to be pending. Any later, it could abort a command that a host
// sent after the reset.
//
//	sender      Reserve ──► made           AwaitReset ──► await ········ forget: responded
//	                           └ reply ─────► promise: no response within resetWait, unless AwaitReset returns
//	another                                  ResetAwaited ──► left: the rest of resetWait, then acts and confirms
//
// AwaitReset shows that the sending gateway has made the promise. It did so after made ran, so resetWait counts from
// made.
type resets struct {
	mu   sync.Mutex
	of   map[resetKey]*reset
	news chan struct{} // closed when something changes
}

// reset is a reset whose response may be pending.
type reset struct {
	until   time.Time
	awaited bool
	// owing lists the gateways that were told that the response is pending.
	owing []uint64
}

func newResets() *resets {
	return &resets{of: map[resetKey]*reset{}, news: make(chan struct{})}
}

func (r *resets) newsLocked() {
	close(r.news)
	r.news = make(chan struct{})
}

// made adds a reset, before its Reserve call returns. It also removes expired resets.
func (r *resets) made(k resetKey, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for old, x := range r.of {
		if !x.awaited && now.After(x.until) {
			delete(r.of, old)
		}
	}
	r.of[k] = &reset{until: now.Add(resetWait)}
}

// await records that the response to a reset is pending, and returns the deadline of the wait. A reset from another
// term waits just as long, but no gateway is told so.
func (r *resets) await(k resetKey, now time.Time) time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	x := r.of[k]
	if x == nil {
		return now.Add(resetWait)
	}
	x.awaited = now.Before(x.until)
	r.newsLocked()
	return x.until
}

// forget records that the response to a reset is no longer pending.
func (r *resets) forget(k resetKey) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.of, k)
	r.newsLocked()
}

// left returns how much longer the response to a reset waits for gateway, or 0 if it is not waiting.
func (r *resets) left(ctx context.Context, k resetKey, gateway uint64) time.Duration {
	hold := time.NewTimer(resetHold)
	defer hold.Stop()
	for {
		r.mu.Lock()
		x := r.of[k]
		news := r.news
		if x != nil && x.awaited {
			left := time.Until(x.until)
			if left > 0 && !slices.Contains(x.owing, gateway) {
				x.owing = append(x.owing, gateway)
			}
			r.mu.Unlock()
			return max(left, 0)
		}
		r.mu.Unlock()
		select {
		case <-news:
		case <-hold.C:
			return 0
		case <-ctx.Done():
			return 0
		}
	}
}

// others returns the gateways that may be serving, except the given one.
func others(t *topology.Topology, gateway uint64) []topology.Serving {
	return slices.DeleteFunc(t.Gateways.MayServe(), func(s topology.Serving) bool { return s.ID == gateway })
}

// others returns the gateways that a reset waits for: all that may be serving except its sender, and all that were told
// that the response is pending.
func (r *resets) others(k resetKey, asked uint64, t *topology.Topology) []topology.Serving {
	out := others(t, asked)
	r.mu.Lock()
	defer r.mu.Unlock()
	if x := r.of[k]; x != nil {
		for _, id := range x.owing {
			if !slices.ContainsFunc(out, func(s topology.Serving) bool { return s.ID == id }) {
				out = append(out, topology.Serving{ID: id, Name: t.Gateways.Name(id)})
			}
		}
	}
	return out
}
