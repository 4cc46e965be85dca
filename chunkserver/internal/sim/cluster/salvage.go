package cluster

import (
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// SalvageTerm is the term and the configuration version of the first salvage. The old members stay below it.
	SalvageTerm = 1 << 24
	// lossMax is the latest time of the loss. stepMax is the longest pause between two steps of the salvage.
	lossMax = 4 * time.Second
	stepMax = 3 * time.Second
	// changeMax is about how long the replacement of a peer takes.
	changeMax = 800 * time.Millisecond
	// refusalMax is how long a survivor may report an error before the copyset is created empty.
	refusalMax = 5 * time.Second
	// salvagePeers is added to a counter to name the peers that a salvage creates.
	salvagePeers = 100_000
	// crashMax is the largest number of disk changes from the order to a planned crash of the survivor.
	crashMax = 8
)

// Salvage takes all chunkservers of the only copyset but one away at a random moment, and salvages the copyset as a
// metaserver does. The lost chunkservers crash and return, or are only cut off and may keep their quorum. In half of
// the runs nothing fences them after the salvage, so that raft alone has to keep them apart.
type Salvage struct {
	*Cluster
	// Old is the copyset before the loss. Cluster.Sets has the one after it, with a history of its own.
	Old *Copyset
	// Survivor is the chunkserver that gets the order.
	Survivor *Node
	// At is the step at which the survivor was chosen. Current is set if its log had every acknowledged entry then.
	At      uint64
	Current bool
	// Empty is set if the copyset was created without data.
	Empty bool
	// Found has a read of each undamaged block of the survivor, made while the copyset was closed.
	Found []*Operation

	set   *Copyset
	order *multiraft.Salvage
	// lost has the process that each lost chunkserver had at the loss.
	lost map[layout.ChunkserverID]*Process
	// alone cuts the survivor off until it has applied the order. fenced cuts off the lost chunkservers.
	alone, fenced bool
	opened        bool
	peers         layout.PeerID // the last one created
	// seenIndex and seenTerm identify the last entry that a response to a client has depended on.
	seenIndex, seenTerm uint64
	clients             []*Client // those of Old
}

// StartSalvage starts a salvage. The cluster is not Done before it has ended.
func (cl *Cluster) StartSalvage() {
	v := &Salvage{Cluster: cl, Old: cl.Sets[0], lost: map[layout.ChunkserverID]*Process{}, peers: salvagePeers}
	cl.Salvage = v
	v.clients = slices.Clone(cl.Clients)
	c := cl.addClient(len(cl.Clients) + 1)
	cl.Spawn(nil, "salvage", func() {
		if v.Dice.IntN(2) == 0 && len(v.Nodes) > len(v.Old.Members) { // while a peer is being replaced
			v.Park(func() bool { return v.Old.change != nil }, v.Now+moveAfter)
			v.Sleep(v.Within(changeMax))
		} else {
			v.Sleep(v.Within(lossMax))
		}
		v.lose()
		cl.Clients = []*Client{c}
		c.access = cl.access
		v.force()
		v.Sleep(v.Within(stepMax))
		v.read()
		if v.Survivor.Sick() { // its damaged blocks have no other copy
			v.Plan.Hopeless, c.Done = true, true
			return
		}
		v.resume(c)
	})
}

// cuts reports whether the salvage keeps packets from passing between two addresses.
func (v *Salvage) cuts(from, to int) bool {
	if v == nil || v.Survivor == nil || from == Outside || to == Outside {
		return false
	}
	if at := int(v.Survivor.ID); v.alone && (from == at || to == at) {
		return true
	}
	return v.fenced && v.isLost(layout.ChunkserverID(from)) != v.isLost(layout.ChunkserverID(to))
}

func (v *Salvage) isLost(id layout.ChunkserverID) bool {
	if v == nil {
		return false
	}
	_, ok := v.lost[id]
	return ok
}

// lose chooses the survivor, and takes the other chunkservers away. A joining peer's may stay.
func (v *Salvage) lose() {
	old := v.Old
	peer := old.Peers()[v.Dice.IntN(len(old.Peers()))]
	v.Survivor = v.Nodes[old.At(peer)-1]
	v.alone = true
	v.fenced = true
	old.salvaged = true
	v.set = &Copyset{ID: old.ID, Chunk: old.Chunk, joined: maps.Clone(old.joined), gone: map[layout.PeerID]bool{}}
	maps.Copy(v.set.joined, old.Members)
	crash := v.Dice.IntN(2) == 0
	for _, p := range SortedPeers(v.set.joined) {
		n := v.Nodes[old.At(p)-1]
		v.set.gone[p] = true
		if stays := old.change != nil && p == old.change.Peer && !n.Sick(); n == v.Survivor || stays {
			continue
		}
		v.lost[n.ID] = n.Process
		if crash && n.Process != nil {
			n.Process.Crash()
		}
	}
	v.Say("copyset %d: chunkservers %v are lost, peer %d survives", old.ID, slices.Sorted(maps.Keys(v.lost)), peer)
	v.choose(peer, v.Survivor)
	v.Sets = []*Copyset{v.set}
	v.Spawn(nil, "lost", func() { v.watchLost(peer) })
	v.Sleep(v.Within(stepMax))
	v.Park(func() bool { return v.Survivor.Lost != nil || v.Survivor.serves() }, 0)
	v.At, v.Current = v.Steps, v.current()
	v.access++
	if v.group() != nil {
		r := v.group().Report()
		v.Say("copyset %d: the survivor has applied %d of %d, with members %v", old.ID, r.Applied, r.LastIndex, r.Members.Conf)
	}
}

// choose makes a peer the only one of the new copyset.
func (v *Salvage) choose(peer layout.PeerID, n *Node) {
	v.Survivor = n
	v.set.Members = map[layout.PeerID]layout.ChunkserverID{peer: n.ID}
	delete(v.set.joined, peer)
	delete(v.set.gone, peer)
}

func (n *Node) serves() bool { return n.Process != nil && n.Process.Host != nil }

// group returns the survivor's peer, or nil while it is down.
func (v *Salvage) group() *multiraft.Group {
	if !v.Survivor.serves() {
		return nil
	}
	return v.Survivor.Process.Host.Group(v.Old.ID)
}

// current reports whether the survivor has the last entry that clients know of.
func (v *Salvage) current() bool {
	g := v.group()
	if g == nil {
		return false
	}
	lg, ok := v.Survivor.Process.Log.Group(v.Old.ID)
	if !ok {
		return false
	}
	term, err := lg.Term(v.seenIndex)
	return v.seenIndex <= g.Applied() || err == nil && term == v.seenTerm
}

// force gives the order until it is applied. If the survivor cannot be used, the copyset is created empty.
func (v *Salvage) force() {
	v.order = &multiraft.Salvage{Number: 1, Peer: SortedPeers(v.set.Members)[0], Version: SalvageTerm, Term: SalvageTerm}
	v.Meta.wanted++
	for since := v.Now; ; v.Sleep(moveStep) {
		g := v.group()
		var r multiraft.Report
		if g != nil {
			r = g.Report()
		}
		if r.Salvaged.Number == v.order.Number {
			break
		}
		// A healthy disk with data has no lasting reason to refuse.
		gone := v.Survivor.Lost != nil || (v.Survivor.serves() && g == nil)
		unusable := gone || (r.Err != nil && (v.Survivor.Sick() || r.LastIndex == 0))
		if v.Empty || !unusable {
			since = v.Now
		} else if v.Now-since > refusalMax {
			v.Say("copyset %d: the survivor cannot be used: %v", v.Old.ID, r.Err)
			v.lost[v.Survivor.ID] = v.Survivor.Process
			v.Empty = true
			v.Current = false
			v.peers++
			v.choose(v.peers, v.spare())
			v.order = &multiraft.Salvage{Number: 2, Peer: v.peers, Version: 2 * SalvageTerm, Term: 2 * SalvageTerm, Empty: true}
			v.Meta.wanted++
		}
	}
	v.fenced = v.Empty || v.Dice.IntN(2) == 0
	v.alone = false
	v.Say("copyset %d is salvaged; current: %v, fenced: %v", v.Old.ID, v.Current, v.fenced)
	v.Stats.Salvages++
	if v.Current {
		v.Stats.SalvagesCurrent++
	}
}

// obey gives a chunkserver the order, if it is the survivor, which may then crash. It is repeated after each start.
func (v *Salvage) obey(p *Process) error {
	if v.order == nil {
		return nil
	}
	if v.alone && !v.Quiet && v.Dice.IntN(3) == 0 {
		p.CrashIn = 1 + v.Dice.IntN(crashMax)
	}
	o := *v.order
	v.hooks.Salvage(&o)
	return p.Host.Salvage(v.Ctx, v.Old.ID, o)
}

// spare returns a healthy chunkserver that has no peer of the new copyset. It adds one if necessary.
func (v *Salvage) spare() *Node {
	for _, n := range v.Nodes {
		if !v.isLost(n.ID) && !n.Sick() && !slices.Contains(v.set.Where(), n.ID) {
			return n
		}
	}
	n := v.addNode()
	n.Start()
	return n
}

// read reads the survivor's blocks, once it has applied its log.
func (v *Salvage) read() {
	for b := 0; b < AreaBlocks && v.Survivor.Lost == nil; {
		g := v.group()
		if g == nil || g.Report().Salvaged.Number != v.order.Number {
			if g != nil && g.Report().Err != nil && v.Survivor.Sick() {
				return
			}
			v.Sleep(moveStep)
			continue
		}
		p := v.Survivor.Process
		done := false
		v.Spawn(p, "found", func() {
			c, err := g.ReadBlocks(v.Ctx, v.Old.Chunk, uint32(b)*layout.BlockSize, layout.BlockSize, 0)
			switch seen, ok := valuesOf(c.Data); {
			case p.dead:
				return
			case err == nil && ok:
				v.Found = append(v.Found, &Operation{First: b * BlockSectors, N: BlockSectors, Seen: seen})
			case err != nil && v.Plan.ReadOutages && !v.Quiet: // the block is read again
				v.Sleep(moveStep)
				done = true
				return
			case err == nil || !p.Node.Sick():
				v.Find("chunkserver %d has wrong bytes in block %d after the salvage: %v", p.Node.ID, b, err)
			}
			b++
			done = true
		})
		v.Park(func() bool { return done || p.dead }, 0)
	}
}

// resume opens the copyset for new clients, and restores its three replicas, in either order.
func (v *Salvage) resume(c *Client) {
	v.set.History = initial(v.Found)
	grown := v.Dice.IntN(2) == 0
	if grown {
		v.grow()
	}
	v.command(c, copyset.Command{Op: copyset.OpRaiseAccess, Chunk: layout.ChunkID{Volume: Volume}, Access: v.access})
	v.Sleep(v.Within(stepMax))
	v.opened = true
	v.command(c, copyset.Command{Op: copyset.OpOpen, Seq: layout.Seq(v.order.Number)})
	for i := range v.Plan.Clients {
		other := v.addClient(c.id + 1 + i)
		v.Spawn(nil, "client", func() { other.run(v.Plan.Operations / 2) })
	}
	if !grown {
		v.grow()
	}
	v.Sleep(v.Within(stepMax))
	for _, id := range slices.Sorted(maps.Keys(v.lost)) {
		n := v.Nodes[id-1]
		n.Lost = errors.New("sim: powered off after a salvage")
		if n.Process != nil {
			n.Process.Crash()
		}
	}
	c.Done = true
}

// initial returns writes that produce what the reads have seen, in the first steps of the run.
func initial(reads []*Operation) (writes []*Operation) {
	for _, r := range reads {
		for i, value := range r.Seen {
			switch last := len(writes) - 1; {
			case value == 0:
			case last >= 0 && writes[last].Value == value && writes[last].First+writes[last].N == r.First+i:
				writes[last].N++
			default:
				step := uint64(2 * len(writes))
				writes = append(writes, &Operation{
					Kind: copyset.OpWrite, First: r.First + i, N: 1, Value: value, Call: step, Ret: step + 1, Out: copyset.Outcome{Code: copyset.OK},
				})
			}
		}
	}
	return writes
}

// command retries a command of the metaserver until it has succeeded.
func (v *Salvage) command(c *Client, cmd copyset.Command) {
	for ; ; v.Sleep(moveStep) {
		if r, answered := c.proposeIn(v.set, c.where(v.set), &cmd, callMin); answered && r.Status == multiraft.Done {
			if r.Outcome.Code != copyset.OK {
				v.Find("op %d after the salvage is answered %v", cmd.Op, r.Outcome.Code)
			}
			return
		}
	}
}

// grow adds two voters, one after the other.
func (v *Salvage) grow() {
	for range 2 {
		to := v.spare()
		v.Park(func() bool { return to.serves() && to.Process.Host.Group(v.set.ID) == nil }, 0) // its old peer is removed
		v.peers++
		peer := v.peers
		voter := false
		v.set.joined[peer] = to.ID
		v.Meta.wanted++
		for ; !voter; v.Sleep(moveStep) {
			for _, id := range v.set.Where() {
				v.call(Outside, int(id), "grow", callMin, true, func(p *Process) { voter = p.add(v.set, peer) || voter })
			}
		}
	}
}

// add gives the next order that makes a peer a voter, if the chunkserver leads. It reports whether the peer is one.
func (p *Process) add(s *Copyset, peer layout.PeerID) bool {
	g := p.Host.Group(s.ID)
	if g == nil || !g.Leading() {
		return false
	}
	m := g.Members()
	change := copyset.MemberChange{Peer: peer, Chunkserver: s.At(peer), Kind: copyset.AddLearner}
	if m.Has(peer) {
		change.Kind = copyset.Promote
		if m.Voter(peer) || g.Report().Match[peer] == 0 {
			return m.Voter(peer)
		}
	}
	_ = g.ChangeMembers(p.Node.Cluster.Ctx, &copyset.Change{Replaces: m.Version, Changes: []copyset.MemberChange{change}}) // retried
	return false
}

// watchLost checks that no lost chunkserver leads after a restart, as long as it knows that the surviving peer is a voter.
func (v *Salvage) watchLost(survivor layout.PeerID) {
	for v.Old.Members[survivor] != 0 {
		for _, n := range v.Nodes {
			if !v.isLost(n.ID) || !n.serves() || n.Process == v.lost[n.ID] || v.Old.At(survivor) == n.ID {
				continue
			}
			if g := n.Process.Host.Group(v.Old.ID); g != nil && g.Leading() && g.Members().Voter(survivor) {
				v.Find("the lost chunkserver %d leads after a restart", n.ID)
			}
		}
		v.Sleep(moveStep)
	}
}

// watch is called before a peer gets a client's request. The result is called with the reply. It checks that a closed
// copyset serves no host, and records how far clients have seen the old log.
func (v *Salvage) watch(p *Process, g *multiraft.Group) func(multiraft.Reply) {
	if v == nil {
		return func(multiraft.Reply) {}
	}
	salvaged := g.Report().Salvaged.Number != 0
	return func(r multiraft.Reply) {
		if r.Status != multiraft.Done {
			return
		}
		if salvaged && !v.opened {
			v.Find("chunkserver %d answers a host with %v before the copyset is opened", p.Node.ID, r.Outcome.Code)
		}
		if cs, err := p.Store.Copyset(g.ID()); err == nil {
			if index, term := cs.Applied(); index > v.seenIndex {
				v.seenIndex, v.seenTerm = index, term
			}
		}
	}
}

// Before returns the operations on the old copyset as the survivor can know them. A mutation that was not answered when
// the survivor was chosen may or may not have taken effect by the step end.
func (v *Salvage) Before(end uint64) (history []*Operation) {
	all := slices.Clone(v.Old.History)
	for _, c := range v.clients {
		if c.now != nil && c.at == v.Old {
			all = append(all, c.now)
		}
	}
	for _, o := range all {
		if o.Ret != 0 && o.Ret <= v.At && slices.Contains(v.Old.History, o) {
			history = append(history, o)
		} else if o.Kind != 0 {
			open := *o
			open.Maybe = true
			open.Ret = end
			history = append(history, &open)
		}
	}
	return history
}

// expire stops a client for good if a salvage has revoked its access.
func (c *Client) expire() {
	if c.access < c.cl.access {
		c.cl.Park(func() bool { return false }, 0)
	}
}
