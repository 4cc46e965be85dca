package cluster

import (
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A prober is a client that asks given chunkservers, whether they lead or not.
const (
	// probers is added to the number of a prober to name its initiator.
	probers = 1000
	// probeEvery is the longest pause between two reads, probeTimeout the time that a read waits for its answer.
	probeEvery   = 20 * time.Millisecond
	probeTimeout = 12 * time.Millisecond
	// waitTimeout is the timeout of one read in waitEvery. Such a read still waits when a stopped leader goes on.
	waitTimeout = 1100 * time.Millisecond
	waitEvery   = 8
)

// Prober makes the n-th prober, which writes.
func (cl *Cluster) Prober(n int) *Client { return newClient(cl, probers+n) }

// Reader returns a client that reads for the same initiator.
func (c *Client) Reader() *Client { return &Client{cl: c.cl, id: c.id, rng: c.rng, epoch: c.epoch} }

// Watch keeps reading a sector from the given chunkservers until the given time.
func (c *Client) Watch(s *Copyset, at int, where []*Node, until time.Duration) {
	for c.cl.Now < until && c.cl.Finding == nil {
		c.glance(s, at, where[c.rng.IntN(len(where))])
		c.cl.Sleep(1 + time.Duration(c.rng.Int64N(int64(probeEvery))))
	}
}

// glance reads a sector at a chunkserver, once.
func (c *Client) glance(s *Copyset, at int, n *Node) {
	o := &Operation{First: at, N: 1, Call: c.cl.Steps}
	a := &multiraft.Access{Initiator: layout.InitiatorID(c.id), Fence: c.fence(), Access: access}
	var r multiraft.Reply
	var seen []uint32
	timeout := probeTimeout
	if c.rng.IntN(waitEvery) == 0 {
		timeout = waitTimeout
	}
	c.passGateway()
	answered := c.cl.call(Outside, int(n.ID), "glance", timeout, true, func(p *Process) { r, seen = p.read(s, o, a) })
	c.passGateway()
	if answered && r.Status == multiraft.Done && r.Outcome.Code == copyset.OK {
		o.Seen = seen
		o.Out = r.Outcome
		o.Ret = c.cl.Steps
		s.History = append(s.History, o)
	}
}

// Insist retries a write of a sector on the given chunkservers until the given time, and then like any other client.
func (c *Client) Insist(s *Copyset, at int, where []*Node, until time.Duration) {
	c.seq++
	c.cl.values++
	o := &Operation{Kind: copyset.OpWrite, First: at, N: 1, Value: c.cl.values, Call: c.cl.Steps}
	c.now, c.at = o, s
	c.cl.Stats.Operations++
	for i := c.rng.IntN(2); o.Ret == 0; i++ {
		if c.cl.Now >= until {
			c.repeat(s, o)
			break
		}
		cmd := c.command(s, o)
		r, answered := c.proposeIn(s, int(where[i%len(where)].ID), &cmd, probeTimeout)
		if answered && r.Status == multiraft.Done && r.Outcome.Code == copyset.OK {
			o.Out = r.Outcome
			o.Ret = c.cl.Steps
			break
		}
		c.cl.Sleep(1 + time.Duration(c.rng.Int64N(int64(probeEvery/4))))
	}
	o.Ret = c.cl.Steps
	s.History = append(s.History, o)
	c.now = nil
	c.cl.Sleep(1 + time.Duration(c.rng.Int64N(int64(10*probeEvery))))
}
