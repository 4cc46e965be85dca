package peernet

import (
	"net"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/internal/base/probe"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

const (
	// testMachines is the number of machines that one test probes.
	testMachines = 4
	// testEvery is the shortest time between two tests.
	testEvery = 5 * time.Second
)

// Quality returns the quality of the link to a chunkserver; see raftnode.Config. The link is down without its first data
// stream, and late if any of its streams is, or if a new connection has lately lost large packets.
func (n *Net) Quality(cs layout.ChunkserverID) linkquality.Level {
	p := (*n.peers.Load())[cs]
	if p == nil {
		return linkquality.Down
	}
	if p.losesLargePackets() {
		return max(p.contact.Quality(), linkquality.Late)
	}
	return p.contact.Quality()
}

// Links returns the state of the link to each other chunkserver, nil if it works.
func (n *Net) Links() map[layout.ChunkserverID]*stream.Break {
	out := map[layout.ChunkserverID]*stream.Break{}
	for id, p := range *n.peers.Load() {
		out[id] = p.contact.Broken()
	}
	return out
}

// TestLinks probes whether new connections to a few other machines lose large packets, and makes such links late. A leader
// would otherwise not learn that its own network is why a client gets no data. Its streams may carry nothing large, or be
// older than a change of the MTU. They stay open, because all machines may have that fault.
func (n *Net) TestLinks() {
	now := time.Now()
	last := n.tested.Load()
	if last != nil && now.Sub(*last) < testEvery || !n.tested.CompareAndSwap(last, &now) {
		return
	}
	n.wg.Go(func() {
		peers := *n.peers.Load()
		results := n.probeMachines(peers)
		own := blamesOwnPort(results)
		for _, p := range peers {
			if own || results[p.machine()] == probe.SmallOnly {
				p.lostLargePackets()
			}
		}
	})
}

// probeMachines probes one connected peer on each of up to testMachines arbitrary machines.
func (n *Net) probeMachines(peers map[layout.ChunkserverID]*peer) map[string]probe.Result {
	pending := map[string]chan probe.Result{}
	for _, p := range peers {
		if len(pending) < testMachines && pending[p.machine()] == nil && p.data.conn.Load() != nil {
			result := make(chan probe.Result, 1)
			pending[p.machine()] = result
			go func() { result <- probe.Run(n.ctx, n.cfg.Identity.DialTCP, p.address).Result }() // awaited below
		}
	}
	results := map[string]probe.Result{}
	for machine, result := range pending {
		results[machine] = <-result
	}
	return results
}

// blamesOwnPort reports whether so many probes have lost large packets that the links to all other machines will.
func blamesOwnPort(results map[string]probe.Result) bool {
	lost := 0
	for _, r := range results {
		if r == probe.SmallOnly {
			lost++
		}
	}
	return 2*lost > testMachines
}

// machine returns the host of the peer's address.
func (p *peer) machine() string {
	host, _, _ := net.SplitHostPort(p.address) // an invalid address has no stream
	return host
}

func (p *peer) lostLargePackets() {
	known := p.losesLargePackets()
	p.smallOnly.Store(new(time.Now()))
	if h := p.net.host.Load(); h != nil && !known {
		(*h).Rouse(p.id) // an idle leader does not look at its links
	}
}

func (p *peer) losesLargePackets() bool {
	at := p.smallOnly.Load()
	return at != nil && time.Since(*at) < linkquality.RecoveryTime
}
