package volume_test

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

const (
	mib = 1 << 20
	// networkCopysets is the number of copysets of a network. Chunk i of each volume is in copyset i+1.
	networkCopysets = 6
)

// network is a cluster of three chunkservers without data, on simulated time. All reads and writes pass one bottleneck,
// first in, first out.
type network struct {
	sync.Mutex
	t *testing.T
	// perMiB is how long the bottleneck takes for 1 MiB. A request counts as 16 KiB more than its data.
	perMiB time.Duration
	free   time.Time // when the bottleneck has served all that it has
	// sync, if not 0, is the duration of a sync. A request then waits for the sync in progress, and for its own.
	sync time.Duration
	// leaders has the exceptions from copyset i being led by chunkserver (i-1)%3+1.
	leaders map[layout.CopysetID]layout.ChunkserverID
	// drop selects the requests that get no response.
	drop    func(layout.ChunkserverID, *chunkwire.Request) bool
	arrived []arrival
	// pending is the number of reads and writes that have not passed the bottleneck.
	pending int

	router *chunkclient.Router
	client *volume.Client
	ctx    context.Context
	stop   func()
	wg     sync.WaitGroup
}

// arrival is a read or write that reached its leader.
type arrival struct {
	chunkwire.Request
	at time.Time
	// behind is the number of requests ahead of it at the bottleneck.
	behind int
}

// newNetwork returns a network and its client. They are closed when the test ends.
func newNetwork(t *testing.T, perMiB time.Duration, inFlight int64) *network {
	n := &network{t: t, perMiB: perMiB, leaders: map[layout.CopysetID]layout.ChunkserverID{}}
	n.router = chunkclient.NewRouter(chunkclient.Options{Dial: func(address string) (chunkclient.Link, error) {
		id, err := strconv.Atoi(address)
		return networkLink{n, layout.ChunkserverID(id)}, err
	}})
	d := chunkclient.Directory{
		Members: map[layout.CopysetID][]layout.ChunkserverID{}, Addresses: map[layout.ChunkserverID]string{1: "1", 2: "2", 3: "3"},
	}
	for c := range layout.ChunkserverID(networkCopysets) {
		d.Members[layout.CopysetID(c+1)] = []layout.ChunkserverID{c%3 + 1, (c+1)%3 + 1, (c+2)%3 + 1}
	}
	n.router.SetDirectory(d)
	n.client = volume.New(n.router, newFakeCluster(1, 1, 1), inFlight, nil)
	n.ctx, n.stop = context.WithCancel(context.Background())
	t.Cleanup(func() {
		n.stop()
		n.wg.Wait()
		n.router.Close()
		n.client.Wait()
	})
	return n
}

// open returns a handle whose epoch all copysets have confirmed.
func (n *network) open(id layout.VolumeID, proof func() volume.Proof) *volume.Handle {
	m := &layout.Map{
		Volume: id, Size: networkCopysets * 16 * mib, ChunkSize: 16 * mib, StripeUnit: 16 * mib, StripeCount: 1,
		Ranges: []layout.Range{{Chunks: networkCopysets, Copysets: []layout.CopysetID{1, 2, 3, 4, 5, 6}}},
	}
	h := n.client.Open(m, "iqn.a", 0, proof)
	for c := range networkCopysets {
		must(n.t, h.Discard(n.ctx, in(c+1), 4096))
	}
	return h
}

// in returns an offset in a copyset.
func in(copyset int) int64 { return int64(copyset-1) * 16 * mib }

var zeroes = make([]byte, 16*mib)

// load keeps depth calls of io running until the test ends. They are spread over the given copysets, or over all.
func (n *network) load(io func(context.Context, []byte, int64) error, size, depth int, copysets ...int) {
	if copysets == nil {
		copysets = []int{1, 2, 3, 4, 5, 6}
	}
	for i := range depth {
		n.wg.Go(func() {
			for n.ctx.Err() == nil {
				if err := io(n.ctx, zeroes[:size], in(copysets[i%len(copysets)])); err != nil && n.ctx.Err() == nil {
					n.t.Error(err)
					return
				}
			}
		})
	}
}

// watch returns the arrivals of the next d.
func (n *network) watch(d time.Duration) []arrival {
	from := len(n.arrivals())
	time.Sleep(d)
	return n.arrivals()[from:]
}

func (n *network) arrivals() []arrival {
	n.Lock()
	defer n.Unlock()
	return n.arrived
}

// change changes the network while it is running.
func (n *network) change(f func()) {
	n.Lock()
	defer n.Unlock()
	f()
}

type networkLink struct {
	n  *network
	id layout.ChunkserverID
}

func (networkLink) Close() {}

func (l networkLink) Start(c *chunkclient.Call) {
	n := l.n
	r := c.Request
	n.Lock()
	defer n.Unlock()
	leader, moved := n.leaders[r.Copyset]
	if !moved {
		leader = layout.ChunkserverID((r.Copyset-1)%3 + 1)
	}
	switch {
	case n.drop != nil && n.drop(l.id, &r):
		return
	case leader != l.id:
		c.Finish(nil, chunkwire.Result{Status: chunkwire.NotLeader, Leader: leader}, nil)
		return
	case r.Op == chunkwire.ConfirmLeader && n.sync > 0 && n.pending > 0:
		c.Finish(nil, chunkwire.Result{Status: chunkwire.Busy}, nil)
		return
	case r.Op == chunkwire.Raise && n.sync > 0:
		time.AfterFunc(n.sync, func() { c.Finish(nil, chunkwire.Result{Status: chunkwire.OK}, nil) })
		return
	case r.Op == chunkwire.Raise || r.Op == chunkwire.Discard || r.Op == chunkwire.ConfirmLeader:
		c.Finish(nil, chunkwire.Result{Status: chunkwire.OK}, nil)
		return
	}
	now := time.Now()
	n.arrived = append(n.arrived, arrival{r, now, n.pending})
	n.pending++
	if n.free.Before(now) {
		n.free = now
	}
	n.free = n.free.Add(n.perMiB * time.Duration(r.Length+16<<10) / mib)
	done := n.free.Truncate(n.sync).Add(2 * n.sync)
	time.AfterFunc(done.Sub(now), func() {
		n.change(func() { n.pending-- })
		c.Finish(nil, chunkwire.Result{Status: chunkwire.OK}, nil)
	})
}

// count returns the number of arrivals that match.
func count(all []arrival, match func(*arrival) bool) (n int) {
	for i := range all {
		if match(&all[i]) {
			n++
		}
	}
	return n
}

func of(id layout.VolumeID) func(*arrival) bool {
	return func(a *arrival) bool { return a.Chunk.Volume == id }
}
