package chunkclient

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

// A chunkserver may lead its copysets although the link between it and this client is broken or impaired. The client then
// reaches it through a relay, which is another chunkserver (stream.Relay). No leader moves, and no metaserver takes part.
//
// Invariants:
//
//  1. No call waits for a relay to be found. Until one is connected, calls use the direct streams, or fail with them.
//  2. A relay is used only while its streams have a better linkquality.Level than the direct ones, or are good and within
//     the hold time.
//  3. When new calls take another route, those on a late stream fail immediately. So confirmations over the new route
//     never keep them waiting, and no request loads both routes. Calls on other streams complete there.
//  4. Unless the direct link is down, it is left at most once per hold time, which quadruples each time. If all routes
//     share the fault, each looks good until it is used.

const (
	// routeEvery is how often a link chooses its route.
	routeEvery = 250 * time.Millisecond
	// searchPauseMax limits the pause between two searches for a relay, which doubles from routeEvery.
	searchPauseMax = 2 * time.Second
	// holdMin and holdMax bound the hold time. It starts again at holdMin after holdMax without a relay.
	holdMin, holdMax = 2 * time.Second, 5 * time.Minute
)

// routes is a Link that uses the direct streams to a chunkserver, or streams through a relay.
type routes struct {
	router *Router
	cs     layout.ChunkserverID
	direct *pair
	// relayed has the streams for new calls, or nil if they use direct.
	relayed atomic.Pointer[pair]
	cancel  context.CancelFunc
	running sync.WaitGroup

	// Owned by run.
	relay *pair     // nil if there is none; it stays open while it has calls
	used  time.Time // when a relay was last chosen
	// hold is the hold time. heldUntil is that long after the last relay was found.
	hold      time.Duration
	heldUntil time.Time
	// searchAt is the earliest time of the next search, and pause the wait after that if it fails.
	searchAt time.Time
	pause    time.Duration
}

// dial creates a link. It connects in the background, and keeps retrying while the chunkserver is down. If named is set,
// any other chunkserver at the address refuses the streams.
func (r *Router) dial(cs layout.ChunkserverID, address string, named bool) *routes {
	h := r.hello(0)
	if named {
		h.To = cs
	}
	ctx, cancel := context.WithCancel(context.Background())
	l := &routes{router: r, cs: cs, direct: &pair{small: newLink(r.opts.Identity, address, h, r.opts.StreamEnded)}, cancel: cancel}
	l.running.Go(func() { l.run(ctx) })
	return l
}

func (r *Router) hello(to layout.ChunkserverID) stream.Hello {
	h := stream.Hello{Purpose: stream.Chunk, To: to}
	copy(h.Cluster[:], r.opts.Cluster)
	return h
}

func (l *routes) Start(c *Call) {
	if relay := l.relayed.Load(); relay != nil {
		relay.Start(c)
		return
	}
	l.direct.Start(c)
}

func (l *routes) Close() {
	l.cancel()
	l.running.Wait()
	if l.relay != nil {
		l.relay.Close()
	}
	l.direct.Close()
}

// run chooses the route until ctx is done. All links of a router wake up together.
func (l *routes) run(ctx context.Context) {
	for wait.Sleep(ctx, routeEvery-l.router.now()%routeEvery) == nil {
		l.direct.dropSilent()
		if l.relay == nil {
			l.search(ctx)
		}
		if l.relay != nil {
			l.choose()
		}
	}
}

// search connects through a relay if one is needed and a search is due.
func (l *routes) search(ctx context.Context) {
	direct := l.direct.quality()
	if direct == linkquality.Good {
		l.pause = 0
		return
	}
	urgent := direct == linkquality.Down
	if now := time.Now(); now.Before(l.searchAt) || !urgent && now.Before(l.heldUntil) {
		return
	}
	relay := l.router.dialRelays(ctx, l.cs, urgent)
	now := time.Now()
	if relay == nil {
		l.pause = min(max(2*l.pause, routeEvery), searchPauseMax)
		l.searchAt = now.Add(l.pause)
		return
	}
	if l.direct.quality() == linkquality.Good {
		relay.Close()
		return
	}

	l.relay = relay
	l.pause = 0
	l.hold = min(4*l.hold, holdMax)
	if now.Sub(l.used) > holdMax {
		l.hold = holdMin
	}
	l.heldUntil = now.Add(l.hold)
}

// choose selects the route for new calls while there is a relay, and closes the relay when it is of no more use.
func (l *routes) choose() {
	now := time.Now()
	direct, relay := l.direct.quality(), l.relay.quality()
	if l.relay.small.conn.Load() == nil || l.relay.large.Load().conn.Load() == nil { // they do not reconnect
		relay = linkquality.Down
	}
	if relay < direct || relay == linkquality.Good && now.Before(l.heldUntil) {
		l.used = now
		l.relayed.Store(l.relay)
		if direct >= linkquality.Late {
			l.direct.abort()
		}
		return
	}
	wasUsed := l.relayed.Swap(nil) != nil // if so, a call may be about to start on it
	if relay < linkquality.Late && (wasUsed || l.relay.busy()) {
		return
	}
	l.relay.abort()
	l.relay.Close()
	l.relay = nil
}
