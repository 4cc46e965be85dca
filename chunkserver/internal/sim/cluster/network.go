package cluster

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Outside is the clients' network address. The chunkservers have 1 to NodesMax.
const (
	Outside  = 0
	NodesMax = 9
)

// Network carries packets, which may be lost, duplicated, delayed and reordered.
type Network struct {
	cl   *Cluster
	rng  *rand.Rand
	Cut  [NodesMax + 1][NodesMax + 1]bool // from, to
	Loss float64
	Dup  float64
	// Absent, if not 0, is a chunkserver that is cut off from the others, whatever Cut says.
	Absent int
	// Narrow, if not 0, is a chunkserver whose port is slow (flood.go). narrowFree is when its queue is empty.
	Narrow     layout.ChunkserverID
	narrowFree time.Duration
	// Far is the longest extra delay of a packet. One packet in farEvery is delayed so.
	Far time.Duration
	// Ordered delivers the packets between two addresses in order, as a stream does. last is their latest arrival.
	Ordered bool
	last    [NodesMax + 1][NodesMax + 1]time.Duration
	// Take, if not nil, selects raft messages that are taken out of their packet and do not arrive.
	Take func(from, to layout.ChunkserverID, m multiraft.Message) bool
}

const (
	// Latency is the longest delay of a packet, unless it is one in farEvery.
	Latency  = 2 * time.Millisecond
	farEvery = 16
)

func (n *Network) delay() time.Duration {
	d := 50*time.Microsecond + time.Duration(n.rng.Int64N(int64(Latency)))
	if n.Far > 0 && n.rng.IntN(farEvery) == 0 {
		d += time.Duration(n.rng.Int64N(int64(n.Far)))
	}
	return d
}

// isCut reports whether no packet passes from one address to another.
func (n *Network) isCut(from, to int) bool {
	absent := from != Outside && to != Outside && (from == n.Absent || to == n.Absent)
	return absent || n.Cut[from][to] || n.cl.Salvage.cuts(from, to)
}

// send runs f at the other side: once, never, or, unless once is set, twice. It returns false when the packet is lost
// at once.
func (n *Network) send(from, to int, once bool, f func()) bool {
	st := &n.cl.Stats
	st.Packets++
	if n.isCut(from, to) || n.Loss > 0 && n.rng.Float64() < n.Loss {
		st.Lost++
		return false
	}
	copies := 1
	if !once && n.Dup > 0 && n.rng.Float64() < n.Dup {
		st.Doubled++
		copies = 2
	}
	for range copies {
		delay := n.delay()
		if n.Ordered {
			delay = max(delay, n.last[from][to]+1-n.cl.Now)
			n.last[from][to] = n.cl.Now + delay
		}
		n.cl.After(delay, func() {
			if n.isCut(from, to) {
				st.Lost++
				return
			}
			n.cl.Note(uint64(from), uint64(to))
			f()
		})
	}
	return true
}

// Heal ends all faults of the network.
func (n *Network) Heal() {
	n.Cut = [NodesMax + 1][NodesMax + 1]bool{}
	n.Absent = 0
	n.Narrow = 0
	n.Loss = 0
	n.Dup = 0
	n.Far = 0
	n.Take = nil
}

// Deliver sends raft messages as one packet. It returns false if the packet is lost immediately.
func (n *Network) Deliver(from, to layout.ChunkserverID, msgs []multiraft.Message) bool {
	arrive := func() {
		p := n.cl.Nodes[to-1].Process
		if p == nil || p.Host == nil {
			return
		}
		in := make([]multiraft.Message, len(msgs))
		for i, m := range msgs {
			in[i] = m
			in[i].Raft = clone(m.Raft)
			in[i].Buffer = pool(in[i].Raft.GetEntries())
			n.cl.hooks.Arriving(p, &in[i])
			p.answerLikePreviousRelease(&in[i])
		}
		p.deliver(from, in)
		n.cl.hooks.Received(p, from, msgs)
	}
	if to == n.Narrow {
		return n.send(int(from), int(to), false, func() { n.cl.After(n.queueing(msgs), arrive) })
	}
	return n.send(int(from), int(to), false, arrive)
}

// port is a chunkserver's way into the network.
type port struct {
	cl      *Cluster
	process *Process
}

func clone(m *raftpb.Message) *raftpb.Message { return proto.Clone(m).(*raftpb.Message) }

// Send implements multiraft.Transport.
func (t *port) Send(to layout.ChunkserverID, msgs []multiraft.Message) {
	if t.process.dead {
		return
	}
	msgs = append([]multiraft.Message(nil), msgs...)
	for i, m := range msgs {
		t.giveBack(&msgs[i])
		if id := layout.PeerID(m.Raft.GetFrom()); t.process.Node.Erased[PeerName{m.Copyset, id}] {
			t.cl.Find("chunkserver %d: peer %d was removed and says %v", t.process.Node.ID, id, m.Raft.GetType())
		}
	}
	from := t.process.Node.ID
	if take := t.cl.Net.Take; take != nil {
		msgs = slices.DeleteFunc(msgs, func(m multiraft.Message) bool { return take(from, to, m) })
	}
	t.cl.hooks.Sent(t.process, to, msgs)
	ok := t.cl.Net.Deliver(from, to, msgs)
	if !ok && t.cl.Net.rng.IntN(4) == 0 {
		p := t.process
		t.cl.After(Latency, func() {
			if !p.dead {
				p.Host.Unreachable(to)
			}
		})
	}
}

// call runs f on another chunkserver and waits for the answer until the timeout; ok is false when none came.
func (cl *Cluster) call(from, to int, name string, timeout time.Duration, once bool, f func(p *Process)) (ok bool) {
	done := false
	cl.Net.send(from, to, once, func() {
		p := cl.Nodes[to-1].Process
		if p == nil || p.Host == nil {
			return
		}
		cl.Spawn(p, name, func() {
			f(p)
			cl.Net.send(to, from, true, func() { done = true })
		})
	})
	cl.Park(func() bool { return done }, cl.Clock()+timeout)
	return done
}

// errNoAnswer means that a call was not answered.
var errNoAnswer = errors.New("sim: no answer")

// readTimeout limits the calls of one chunkserver to another.
const readTimeout = 2 * time.Second

// ReadVersion implements multiraft.Transport.
func (t *port) ReadVersion(_ context.Context, to layout.ChunkserverID, id layout.CopysetID, n uint64, ch layout.ChunkID, off, length uint32) ([]byte, error) {
	var c apply.Copy
	err := errNoAnswer
	t.cl.call(int(t.process.Node.ID), int(to), "readversion", readTimeout, true, func(p *Process) {
		if g := p.Host.Group(id); g != nil {
			c, err = g.ReadVersion(n, ch, off, length)
		}
	})
	return c.Data, err
}

// CheckRemoval implements multiraft.Transport.
func (t *port) CheckRemoval(_ context.Context, to layout.ChunkserverID, q multiraft.Removal) error {
	err := errNoAnswer
	t.cl.call(int(t.process.Node.ID), int(to), "checkremoval", readTimeout, true, func(p *Process) {
		if g := p.Host.Group(q.Copyset); g != nil {
			err = g.CheckRemoval(q)
		}
	})
	return err
}

// ReadBlocks implements multiraft.Transport.
func (t *port) ReadBlocks(ctx context.Context, to layout.ChunkserverID, id layout.CopysetID, ch layout.ChunkID, off, length uint32, from uint64) (c apply.Copy, err error) {
	if ctx.Err() != nil {
		return c, ctx.Err()
	}
	if t.cl.Plan.Cuts && !t.cl.Quiet { // the peer takes versions meanwhile
		t.cl.Sleep(t.cl.Within(readTimeout))
	}
	err = errNoAnswer
	t.cl.call(int(t.process.Node.ID), int(to), "readblocks", readTimeout, true, func(p *Process) {
		g := p.Host.Group(id)
		if g == nil {
			err = multiraft.ErrNoGroup
			return
		}
		ctx, cancel := context.WithCancel(context.Background())
		t.cl.After(readTimeout, cancel)
		c, err = t.cl.hooks.Copy(ctx, g, ch, off, length, from)
	})
	return c, err
}
