package cluster

import (
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// AllVirtual is the Plan.Virtual of a cluster that has only virtual machines.
const AllVirtual = math.MaxUint16

// virtualDraw numbers the random source of Plan.Virtual.
const virtualDraw = 8

// DrawVirtual gives half of the runs only virtual machines, and a quarter some.
func (p *Plan) DrawVirtual(seed uint64) {
	r := random(seed, planStream, virtualDraw)
	p.Virtual = []uint16{AllVirtual, AllVirtual, uint16(r.Uint32()), 0}[r.IntN(4)]
}

// Virtual reports whether the chunkserver's machine can be paused together with its clock. A quorum then confirms its reads.
func (n *Node) Virtual() bool { return n.Cluster.Plan.Virtual&(1<<n.ID) != 0 }

// Pause stops everything on the machine for a while, as a hypervisor does. Its clock stands still, and never makes up
// for that time.
func (n *Node) Pause(d time.Duration) {
	if n.paused {
		return
	}
	cl := n.Cluster
	cl.Stats.MachinePauses++
	cl.Say("the machine of chunkserver %d is paused, and its clock stands still", n.ID)
	n.paused = true
	n.runningRate = n.Clock.Rate
	n.Clock.SetRate(cl.Now, 0)
	cl.After(d, n.Resume)
}

// Resume ends a pause of the machine, if there is one.
func (n *Node) Resume() {
	if !n.paused {
		return
	}
	n.Cluster.Say("the machine of chunkserver %d resumes", n.ID)
	n.paused = false
	n.Clock.SetRate(n.Cluster.Now, n.runningRate)
}

// UseGatewayOn puts the client's gateway on the machine of a chunkserver, so that it is paused with it.
func (c *Client) UseGatewayOn(n *Node) { c.gateway = n }

// passGateway holds a request or a response while the client's gateway is paused.
func (c *Client) passGateway() {
	if n := c.gateway; n != nil && n.paused {
		c.cl.Stats.HeldInGateway++
		c.cl.Park(func() bool { return !n.paused }, 0)
	}
}

// ConfirmsReads reports whether a message is a query for the confirmation of reads, or its response.
func ConfirmsReads(m multiraft.Message) bool {
	return m.Urgent || m.Raft.GetType() == raftpb.MsgReadIndexResp
}

// deliver passes messages to the process. Those that its receiving goroutine answers itself wait while it is stopped.
func (p *Process) deliver(from layout.ChunkserverID, msgs []multiraft.Message) {
	isUrgent := func(m multiraft.Message) bool { return m.Urgent }
	if !p.Stopped() || !slices.ContainsFunc(msgs, isUrgent) {
		p.Host.Deliver(from, msgs)
		return
	}
	p.Node.Cluster.Spawn(p, "deliver", func() { p.Host.Deliver(from, msgs) })
}

// answerLikePreviousRelease makes a query for the confirmation of reads that of a directory check, which is how the previous
// release takes it. That responds even with a stale directory, so the runs that have one are spared.
func (p *Process) answerLikePreviousRelease(m *multiraft.Message) {
	n, plan := p.Node, p.Node.Cluster.Plan
	previous := plan.PreviousRelease || plan.Upgrading && n.ID == 2 && n.starts <= 1
	if m.Raft.GetType() == raftpb.MsgReadIndex && previous && !plan.Copies && !plan.Salvage {
		m.Raft.Term = nil
	}
}
