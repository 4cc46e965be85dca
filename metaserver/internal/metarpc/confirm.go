package metarpc

import (
	"context"
	"fmt"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/awaited"
)

// confirmMax bounds the wait for the gateways, from the start of a call that changes exports. Callers abandon an
// attempt after 4 s.
const confirmMax = 3 * time.Second

// confirmLeast is the minimum wait, after a slow change.
const confirmLeast = 250 * time.Millisecond

// publishMax bounds the wait of Publish. A failed gateway counts as up for some seconds and delays each revocation by
// this long, so it is well below resetWait and catalog.Options.RaiseWait.
const publishMax = 500 * time.Millisecond

// confirmAgain is how often the wait checks which gateways are up. A confirmation wakes it immediately.
const confirmAgain = 200 * time.Millisecond

// confirmed records that a gateway serves a revision of the exports. The caller has checked that the gateway exists.
func (e *Exports) confirmed(gateway uint64, revision int64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if revision > e.mu.confirmed[gateway] {
		e.mu.confirmed[gateway] = revision
		e.newsLocked()
	}
}

// newsLocked wakes the callers of await.
func (e *Exports) newsLocked() {
	close(e.mu.news)
	e.mu.news = make(chan struct{})
}

// Publish sends the current exports to the gateways, and waits up to publishMax for their confirmations. It fails only
// if ctx is done.
func (e *Exports) Publish(ctx context.Context, t *topology.Topology) error {
	_, err := e.await(ctx, t, time.Now().Add(publishMax))
	return err
}

// await waits, at most until the given time, until every gateway that may be serving has confirmed the current exports.
// It returns the names of those that have not, each with the age of its last heartbeat. It fails only if ctx is done.
func (e *Exports) await(ctx context.Context, t *topology.Topology, until time.Time) ([]string, error) {
	return e.awaitGateways(ctx, t.Gateways.MayServe, until)
}

// awaitGateways is like await, for the gateways that who returns. They may change during the wait.
func (e *Exports) awaitGateways(ctx context.Context, who func() []topology.Serving, until time.Time) ([]string, error) {
	bound := time.NewTimer(max(time.Until(until), confirmLeast))
	defer bound.Stop()
	again := time.NewTicker(confirmAgain)
	defer again.Stop()
	w := wanted{ask: e.ask()}
	defer awaited.On(ctx, func(context.Context) string {
		behind, _ := e.behind(who(), &w)
		return awaited.List("gateway", behind, func(g topology.Serving) string { return g.Name })
	})()
	for {
		behind, news := e.behind(who(), &w)
		if len(behind) == 0 {
			return nil, nil
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-bound.C:
			return unconfirmed(behind), nil
		case <-again.C:
		case <-news:
		}
	}
}

// probe sends a new revision to the gateways, even if nothing has changed. It returns those of the given ones that have
// not confirmed it in time, as await does.
func (e *Exports) probe(ctx context.Context, gateways []topology.Serving) ([]string, error) {
	e.mu.Lock()
	e.mu.probe = true
	e.mu.Unlock()
	return e.awaitGateways(ctx, func() []topology.Serving { return gateways }, time.Now().Add(confirmMax))
}

// unconfirmed returns the names of gateways, each with the time since its last heartbeat.
func unconfirmed(list []topology.Serving) []string {
	var out []string
	for _, g := range list {
		heard := "not seen since this metaserver became active"
		if g.Heard {
			heard = fmt.Sprintf("last seen %v ago", g.Silent.Round(100*time.Millisecond))
		}
		out = append(out, fmt.Sprintf("%s (%s)", g.Name, heard))
	}
	return out
}

// wanted is the goal of one wait. revision is the revision of a set that was built after ask, or 0 until there is one.
type wanted struct {
	ask      uint64
	revision int64
}

// ask requests a new set built from the current metadata, and returns the number of the request.
func (e *Exports) ask() uint64 {
	e.mu.Lock()
	e.mu.asked++
	n := e.mu.asked
	e.mu.Unlock()
	e.Changed()
	return n
}

// behind returns the gateways that have not confirmed the wanted set, and a channel that is closed at the next
// change.
func (e *Exports) behind(gateways []topology.Serving, w *wanted) ([]topology.Serving, <-chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if w.revision == 0 && e.mu.built >= w.ask {
		w.revision = e.mu.last.GetRevision()
	}
	var out []topology.Serving
	for _, g := range gateways {
		if w.revision == 0 || e.mu.confirmed[g.ID] < w.revision {
			out = append(out, g)
		}
	}
	return out, e.mu.news
}
