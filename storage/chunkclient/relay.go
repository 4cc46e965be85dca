package chunkclient

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

// dialRelays returns the streams to cs through a relay, or nil. Both links of the relay must be good, unless urgent is set.
// It tries all candidates at the same time and takes the fastest, because one on this machine may share the fault.
func (r *Router) dialRelays(ctx context.Context, cs layout.ChunkserverID, urgent bool) *pair {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var fastest atomic.Pointer[pair]
	var dials sync.WaitGroup
	for _, address := range r.candidates(cs, urgent) {
		dials.Go(func() {
			p, err := r.dialRelay(ctx, stream.Relay{Address: address, Urgent: urgent}, cs)
			switch {
			case err != nil: // the fault of the direct link is the one to report
			case fastest.CompareAndSwap(nil, p):
				cancel()
			default:
				p.Close()
			}
		})
	}
	dials.Wait()
	return fastest.Load()
}

// dialRelay opens both streams to cs through one relay.
func (r *Router) dialRelay(ctx context.Context, relay stream.Relay, cs layout.ChunkserverID) (*pair, error) {
	small, err := relay.Dial(ctx, r.opts.Identity, r.hello(cs), payloadMax)
	if err != nil {
		return nil, err
	}
	p := &pair{small: newRelayedLink(small, r.opts.StreamEnded)}
	large, err := relay.Dial(ctx, r.opts.Identity, r.hello(cs), payloadMax)
	if err != nil {
		p.Close()
		return nil, err
	}
	p.once.Do(func() { p.large.Store(newRelayedLink(large, r.opts.StreamEnded)) })
	return p, nil
}

// candidates returns the addresses of the other members of an arbitrary copyset of cs. They are in different zones, and
// have streams to cs. It leaves out those whose own direct link is known to be too bad.
func (r *Router) candidates(cs layout.ChunkserverID, urgent bool) (addresses []string) {
	worst := linkquality.Good
	if urgent {
		worst = linkquality.Late
	}
	r.mu.RLock()
	dir := r.mu.dir
	useless := map[layout.ChunkserverID]bool{cs: true}
	for id, l := range r.mu.links {
		if l, ok := l.Link.(*routes); ok && l.direct.quality() > worst {
			useless[id] = true
		}
	}
	r.mu.RUnlock()
	for _, members := range dir.Members {
		if !slices.Contains(members, cs) {
			continue
		}
		for _, id := range members {
			if address := dir.Addresses[id]; address != "" && !useless[id] {
				addresses = append(addresses, address)
			}
		}
		if len(addresses) > 0 {
			break
		}
	}
	return addresses
}
