package peernet

import (
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/internal/base/probe"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

const (
	// testBytes is the padding that one test sends to all chunkservers together. It takes 3 s at 10 Mbit/s.
	testBytes = 4 << 20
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

// TestLinks loads the links to the other chunkservers for a moment, so that a bad one becomes late. A leader that serves
// only reads sends them nothing large. It would otherwise not learn that its own network is why a client gets no data.
func (n *Net) TestLinks() {
	now := time.Now()
	last := n.tested.Load()
	if last != nil && now.Sub(*last) < testEvery || !n.tested.CompareAndSwap(last, &now) {
		return
	}
	peers := *n.peers.Load()
	for _, p := range peers {
		if conn := p.data.conn.Load(); conn != nil {
			conn.Test(testBytes / len(peers))
			n.wg.Go(p.probe)
		}
	}
}

// probe makes the link late if a new connection to its chunkserver loses large packets. The streams themselves may work, for
// example because they are older than a change of the MTU. They would then keep leaders that no gateway can connect to.
// They stay open, because all machines may have that fault.
func (p *peer) probe() {
	if probe.Run(p.net.ctx, p.net.cfg.Identity.DialTCP, p.address).Result != probe.SmallOnly {
		return
	}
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
