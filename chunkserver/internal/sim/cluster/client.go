package cluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// Volume is the volume of all chunks.
	Volume = layout.VolumeID(1)
	access = layout.AccessGeneration(1)
	// callMin and callMax are how long a client waits for an answer before it asks again.
	callMin = 200 * time.Millisecond
	callMax = 1500 * time.Millisecond
	// patience is the longest time that a client waits for an answer. One request in patientEvery waits so long.
	patience     = 6 * time.Second
	patientEvery = 5
	// zombieMax is the longest delay of a command in a gateway that hangs.
	zombieMax = 4 * time.Second
	// moveEvery: one mutation in so many is abandoned unless it is answered at once.
	moveEvery = 6
)

// Client is an initiator behind a gateway. It has one operation in flight, and retries it until it gets a response.
type Client struct {
	cl    *Cluster
	id    int
	rng   *rand.Rand
	epoch layout.Epoch
	seq   layout.Seq
	Done  bool
	// access is the volume's access generation when the client started.
	access layout.AccessGeneration
	// now is the operation in flight, at its copyset.
	now *Operation
	at  *Copyset
	// leader is the leader of each copyset, as far as the client knows.
	leader map[*Copyset]layout.ChunkserverID
	// gateway is the machine of the client's gateway, or nil for one that is never paused.
	gateway *Node
}

func newClient(cl *Cluster, id int) *Client {
	return &Client{
		cl: cl, id: id, rng: cl.rand(clientStream, uint64(id)), epoch: 1, access: cl.access, leader: map[*Copyset]layout.ChunkserverID{},
	}
}

// SpareClient returns the client that the cluster does not run itself.
func (cl *Cluster) SpareClient() *Client { return newClient(cl, ringFirst+ringClients+1) }

// Draw returns a random operation.
func (c *Client) Draw() *Operation { return drawOperation(c.rng, c.cl.Plan.Unaligned) }

func (c *Client) fence() layout.Fence { return layout.Fence{Epoch: c.epoch} }

// run does n operations.
func (c *Client) run(n int) {
	c.UseGatewayOn(c.cl.Nodes[c.id%len(c.cl.Nodes)])
	for range n {
		c.cl.Sleep(1 + time.Duration(c.rng.Int64N(int64(c.cl.Plan.ThinkMax))))
		c.cl.Park(func() bool { return c.cl.Now >= c.cl.Lull }, c.cl.Lull)
		c.One(c.sets()[c.rng.IntN(len(c.sets()))], c.Draw())
	}
	c.Done = true
}

// sets returns the copysets as the client knows them.
func (c *Client) sets() []*Copyset {
	if v := c.cl.Salvage; v != nil && slices.Contains(v.clients, c) {
		return []*Copyset{v.Old}
	}
	return c.cl.Sets
}

// command encodes a mutation.
func (c *Client) command(s *Copyset, o *Operation) copyset.Command {
	cmd := o.Command()
	cmd.Chunk, cmd.Access, cmd.Initiator, cmd.Fence = s.Chunk, c.access, layout.InitiatorID(c.id), c.fence()
	cmd.Seq, cmd.LowWater = c.seq, c.seq
	return cmd
}

// One executes an operation and adds it to the history.
func (c *Client) One(s *Copyset, o *Operation) {
	if o.Kind == copyset.OpCompareAndWrite && o.Expect == nil {
		// The client expects the content that it has just read. That may have changed when the command arrives.
		r := &Operation{First: o.First, N: o.N}
		c.One(s, r)
		if r.Seen == nil {
			return // no good copy is left
		}
		o.Expect = append([]uint32(nil), r.Seen...)
	}
	c.expire()
	if o.Kind != 0 {
		c.seq++
		c.cl.values++
		o.Value = c.cl.values
	}
	c.cl.Stats.Operations++
	c.now = o
	o.Call = c.cl.Steps
	c.at = s
	ok := c.repeat(s, o)
	o.Ret = c.cl.Steps
	c.cl.Note(uint64(c.id), uint64(o.Value), uint64(o.Out.Code))
	switch {
	case ok:
		s.History = append(s.History, o)
	case o.Kind != 0: // once a new epoch is known to the copyset, the old one changes nothing
		c.move(s, o)
	}
	c.now = nil
}

// Leave stops the client. A mutation in flight enters the history with an unknown outcome.
func (c *Client) Leave() {
	if o := c.now; o != nil && o.Kind != 0 {
		o.Maybe = true
		o.Ret = c.cl.Steps + 1
		c.at.History = append(c.at.History, o)
	}
}

// repeat sends an operation until it is answered. It returns false when the client abandons the operation.
func (c *Client) repeat(s *Copyset, o *Operation) bool {
	leave := o.Kind != 0 && !c.cl.Quiet && c.id < probers && c.rng.IntN(moveEvery) == 0
	if leave && c.rng.IntN(2) == 0 {
		// The gateway hangs with the command, and goes on when another gateway serves the client.
		cmd := c.command(s, o)
		to := c.where(s)
		c.cl.After(time.Duration(c.rng.Int64N(int64(zombieMax))), func() {
			c.cl.Spawn(nil, "zombie", func() { c.propose(s, to, &cmd) })
		})
		c.cl.Sleep(1 + time.Duration(c.rng.Int64N(int64(callMin))))
		return false
	}
	for {
		c.passGateway()
		r, answered := c.ask(s, o)
		c.passGateway()
		c.cl.Say("client %d: %v: %s", c.id, o, answer(r, answered))
		switch {
		case !answered:
			c.leader[s] = 0
			if leave {
				return false
			}
		case r.Status == multiraft.Done && r.Outcome.Code == copyset.OK, r.Status == multiraft.Done && r.Outcome.Code == copyset.Miscompare:
			o.Out = r.Outcome
			return true
		case r.Status == multiraft.Done && r.Outcome.Code == copyset.Unfilled:
			c.fetch(s, o, r.Outcome.Cut)
		case r.Status == multiraft.Done && r.Outcome.Code == copyset.Held:
			o.HeldBy = append(o.HeldBy, r.Outcome.Cut)
			c.cl.Sleep(1 + time.Duration(c.rng.Int64N(int64(callMin))))
		case r.Status == multiraft.Done && r.Outcome.Code == copyset.StaleAccess, r.Status == multiraft.Invalid, r.Status == multiraft.Done:
			c.expire()
			c.cl.Find("client %d: %v is answered %v %v: %v", c.id, o, r.Status, r.Outcome.Code, r.Err)
			return true
		case r.Status == multiraft.Behind:
			c.Raise(s)
		case r.Status == multiraft.Damaged && c.cl.Plan.Hopeless:
			return false // without a good copy, an error is the right answer
		default:
			c.leader[s] = r.Leader
			c.refused(o, r)
			c.cl.Sleep(1 + time.Duration(c.rng.Int64N(int64(callMin))))
		}
	}
}

// answer is the text of an answer in traces.
func answer(r multiraft.Reply, answered bool) string {
	switch {
	case !answered:
		return "no answer"
	case r.Status == multiraft.Done:
		return r.Outcome.Code.String()
	case r.Status == multiraft.NotLeader && r.Leader == 0:
		return "no leader is known"
	case r.Status == multiraft.NotLeader:
		return fmt.Sprintf("chunkserver %d leads", r.Leader)
	case r.Status == multiraft.NotReady:
		return "not ready"
	case r.Status == multiraft.Behind:
		return "the epoch is not known"
	}
	return fmt.Sprintf("refused with status %d: %v", r.Status, r.Err)
}

// refused checks that the run gives a reason to refuse the operation.
func (c *Client) refused(o *Operation, r multiraft.Reply) {
	switch {
	case r.Status == multiraft.Damaged && !c.cl.Plan.Damages(), r.Status == multiraft.NoSpace && !c.cl.Plan.Tight,
		r.Status == multiraft.NoSpace && o.Kind == copyset.OpDiscard:
		c.cl.Find("client %d: %v is refused: status %d: %v", c.id, o, r.Status, r.Err)
	case r.Status == multiraft.NoSpace:
		c.cl.Stats.Refusals++
	}
}

// where returns the chunkserver to ask: mostly the known leader, else any of the copyset.
func (c *Client) where(s *Copyset) int {
	if c.leader[s] != 0 && c.rng.IntN(6) != 0 {
		return int(c.leader[s])
	}
	at := s.Where()
	return int(at[c.rng.IntN(len(at))])
}

func (c *Client) timeout() time.Duration {
	if c.rng.IntN(patientEvery) == 0 {
		return patience
	}
	return callMin + time.Duration(c.rng.Int64N(int64(callMax-callMin)))
}

// ask sends the operation once.
func (c *Client) ask(s *Copyset, o *Operation) (r multiraft.Reply, answered bool) {
	to := c.where(s)
	if o.Kind != 0 {
		cmd := c.command(s, o)
		return c.propose(s, to, &cmd)
	}
	var seen []uint32
	a := &multiraft.Access{Initiator: layout.InitiatorID(c.id), Fence: c.fence(), Access: c.access}
	answered = c.cl.call(Outside, to, taskRead, c.timeout(), true, func(p *Process) {
		r, seen = p.read(s, o, a)
	})
	if answered && r.Status == multiraft.Done {
		o.Seen = seen
		c.leader[s] = layout.ChunkserverID(to)
	}
	return r, answered
}

// read serves a read.
func (p *Process) read(s *Copyset, o *Operation, a *multiraft.Access) (r multiraft.Reply, seen []uint32) {
	g := p.Host.Group(s.ID)
	if g == nil {
		return multiraft.Reply{Status: multiraft.NotLeader}, nil
	}
	cl := p.Node.Cluster
	dst := make([]byte, o.N*copyset.SectorSize)
	for range RepairsMax {
		replied := cl.Salvage.watch(p, g)
		r = p.confirmRead(g, func() multiraft.Reply { return cl.hooks.Read(p, s, o, a, dst, g) })
		replied(r)
		if r.Status != multiraft.Done || r.Outcome.Code != copyset.OK {
			if r.Status == multiraft.Damaged && p.Repair(g, r.Err) {
				continue
			}
			return r, nil
		}
		break
	}
	if r.Status != multiraft.Done {
		return r, nil
	}
	cl.Say("chunkserver %d serves %v at %d", p.Node.ID, o, g.Applied())
	seen, ok := valuesOf(dst)
	if !ok {
		cl.Find("chunkserver %d returns wrong bytes: copyset %d sectors %d+%d", p.Node.ID, s.ID, o.First, o.N)
	}
	return r, seen
}

// propose sends a command once.
func (c *Client) propose(s *Copyset, to int, cmd *copyset.Command) (r multiraft.Reply, answered bool) {
	return c.proposeIn(s, to, cmd, c.timeout())
}

// proposeIn is propose with a timeout.
func (c *Client) proposeIn(s *Copyset, to int, cmd *copyset.Command, timeout time.Duration) (r multiraft.Reply, answered bool) {
	answered = c.cl.call(Outside, to, "propose", timeout, false, func(p *Process) {
		own := *cmd // a repeated packet is a command of its own
		r = p.propose(s, &own)
	})
	if answered && r.Status == multiraft.Done {
		c.leader[s] = layout.ChunkserverID(to)
	}
	return r, answered
}

// propose serves a mutation.
func (p *Process) propose(s *Copyset, cmd *copyset.Command) multiraft.Reply {
	g := p.Host.Group(s.ID)
	if g == nil {
		return multiraft.Reply{Status: multiraft.NotLeader}
	}
	if p.Node.Cluster.Plan.Damages() && cmd.Length > 0 {
		for range RepairsMax { // as the data path does
			if !p.Repair(g, g.Probe(cmd.Chunk, cmd.Offset, cmd.Length, cmd.Op == copyset.OpCompareAndWrite)) {
				break
			}
		}
	}
	replied := p.Node.Cluster.Salvage.watch(p, g)
	r := p.Node.Cluster.hooks.Propose(p, g, cmd)
	if cmd.Initiator != 0 {
		replied(r)
	}
	return r
}

// ProposeOnce proposes a command and waits for the reply.
func (p *Process) ProposeOnce(g *multiraft.Group, cmd *copyset.Command) multiraft.Reply {
	a := &Waiter{}
	g.Propose(cmd, a)
	p.Node.Cluster.Park(func() bool { return a.done }, 0)
	return a.reply
}

// Raise makes the client's epoch known to the copyset.
func (c *Client) Raise(s *Copyset) {
	cmd := copyset.Command{
		Op: copyset.OpRaise, Chunk: layout.ChunkID{Volume: s.Chunk.Volume}, Initiator: layout.InitiatorID(c.id), Fence: c.fence(), Access: c.access,
	}
	for {
		r, answered := c.propose(s, c.where(s), &cmd)
		switch {
		case answered && r.Status == multiraft.Done:
			if r.Outcome.Code != copyset.OK {
				c.expire()
				c.cl.Find("client %d: epoch %d is answered %v", c.id, c.epoch, r.Outcome.Code)
			}
			return
		case answered:
			c.leader[s] = r.Leader
			c.cl.Sleep(1 + time.Duration(c.rng.Int64N(int64(callMin))))
		default:
			c.leader[s] = 0
		}
	}
}

// move begins a new epoch in all copysets, as the metaserver does when a path moves to another gateway.
func (c *Client) move(s *Copyset, o *Operation) {
	c.cl.Stats.Moves++
	c.epoch++
	c.seq = 0
	c.cl.Epochs[layout.InitiatorID(c.id)] = c.epoch
	o.Maybe = true
	c.Raise(s)
	o.Ret = c.cl.Steps
	s.History = append(s.History, o)
	c.now = nil
	for _, other := range c.sets() {
		if other != s {
			c.Raise(other)
		}
	}
}

// RepairsMax bounds the repairs of one request.
const RepairsMax = 2 * AreaBlocks

// Repair repairs the damaged block that err names. It returns false if err names none, or if the repair fails.
func (p *Process) Repair(g *multiraft.Group, err error) bool {
	var bad *blockstore.ChecksumError
	if !p.Node.Cluster.Plan.Damages() || !errors.As(err, &bad) || p.Host.Repair(p.Node.Cluster.Ctx, g, bad) != nil {
		return false
	}
	p.Node.Cluster.Stats.Repaired++
	return true
}
