package cluster

import (
	"maps"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// moveAfter is the latest time at which a planned move begins, moveStep the pause between two orders.
	moveAfter = 10 * time.Second
	moveStep  = 100 * time.Millisecond
	// outMin is the time that a peer is out before another one takes its place.
	outMin = 2 * time.Second
	// movedPeers is added to the number of a peer to name the one that takes its place.
	movedPeers = 1000
)

// Metaserver issues a metaserver's orders to the chunkservers: which peers exist, and which replaces which.
type Metaserver struct {
	*Cluster
	wanted int // counts the changes of the wanted peers
}

// Replacement is the replacement of one peer by another.
type Replacement struct {
	Old, Peer layout.PeerID
	to        layout.ChunkserverID
	given     bool // given up, because the chunkserver of the new peer has failed
	member    bool // the new peer was a member: orders to add it that are under way have no effect
	// Gone is the peer that stopped being a member at index left, or 0 while both are members.
	Gone layout.PeerID
	left uint64
}

// tend gives the orders of the metaserver for a copyset. It replaces a peer that is out because of its disk by a peer
// on another chunkserver. If the copyset is to move, it also replaces a healthy peer. A learner is added and filled,
// and then takes the other's place in one joint change. Orders are repeated until they are obeyed.
func (m *Metaserver) tend(s *Copyset) {
	moveAt := m.Now + m.Within(moveAfter)
	since := map[layout.PeerID]time.Duration{}
	for {
		m.Sleep(moveStep)
		if s.salvaged {
			return
		}
		if s.change != nil {
			m.order(s)
			continue
		}
		var old layout.PeerID
		for _, p := range s.Peers() {
			if !m.Nodes[s.At(p)-1].out(s) {
				delete(since, p)
			} else if since[p] == 0 {
				since[p] = m.Now
			} else if m.Now-since[p] > outMin {
				old = p
			}
		}
		if old == 0 && s.moves && m.Now >= moveAt {
			old = s.Peers()[m.Dice.IntN(len(s.Peers()))]
			s.moves = false
		}
		if old != 0 {
			m.begin(s, old)
		}
	}
}

// begin chooses the chunkserver of the new peer, and adds a chunkserver if none is free.
func (m *Metaserver) begin(s *Copyset, old layout.PeerID) {
	var to layout.ChunkserverID
	for _, n := range m.Nodes {
		used := slices.ContainsFunc(append(s.Peers(), SortedPeers(s.joined)...), func(p layout.PeerID) bool { return s.At(p) == n.ID })
		if !used && !n.out(s) {
			to = n.ID
		}
	}
	switch {
	case to != 0:
	case len(m.Nodes) == NodesMax:
		return
	default:
		n := m.addNode()
		n.Start()
		to = n.ID
	}
	peer := movedPeers + old%movedPeers + movedPeers*layout.PeerID(len(s.joined))
	s.change = &Replacement{Old: old, Peer: peer, to: to}
	s.joined[peer] = to
	m.wanted++
	m.Say("copyset %d: peer %d on %d takes the place of %d on %d", s.ID, peer, to, old, s.At(old))
}

// order gives the next order to each chunkserver of the copyset, since any of them may lead.
func (m *Metaserver) order(s *Copyset) {
	c := s.change
	if c.Gone == 0 && !c.given && m.Nodes[c.to-1].out(s) {
		m.Say("copyset %d: peer %d is out", s.ID, c.Peer)
		c.given = true
	}
	for _, id := range s.Where() {
		if c.Gone == 0 {
			m.call(Outside, int(id), "change", callMin, true, func(p *Process) {
				if gone := p.replace(s, c); gone != 0 && c.Gone == 0 {
					c.Gone, c.left = gone, p.Host.Group(s.ID).Applied()
					m.hooks.Left(s, c, p.Node)
				}
			})
		}
	}
	if c.Gone == 0 || !m.settled(s, c.Gone, c.left) {
		return
	}
	m.Stats.Replaced++
	s.gone[c.Gone] = true
	s.change = nil
	m.wanted++
	m.Say("copyset %d: peer %d is gone", s.ID, c.Gone)
}

// settled reports whether the checkpoints of all remaining peers include an index. Until then the old peer must not be
// removed. A remaining peer that starts again would be back in the old membership, and may need the old peer's vote.
func (m *Metaserver) settled(s *Copyset, gone layout.PeerID, index uint64) bool {
	return !slices.ContainsFunc(s.Peers(), func(p layout.PeerID) bool { return p != gone && !m.Nodes[s.At(p)-1].checkpointed(s, index) })
}

// checkpointed reports whether the last checkpoint of a replica includes an index, or the replica is to be replaced.
func (n *Node) checkpointed(s *Copyset, index uint64) bool {
	if n.out(s) || n.Cluster.Plan.Changes && n.stuck(s) {
		return true
	}
	if !n.serves() {
		return false
	}
	cs, err := n.Process.Store.Copyset(s.ID)
	if err != nil {
		return false
	}
	durable, _ := cs.Durable()
	return durable >= index
}

// replace gives the next order if the chunkserver leads. It returns the replaced peer once that is no member any
// more, else 0.
func (p *Process) replace(s *Copyset, c *Replacement) layout.PeerID {
	g := p.Host.Group(s.ID)
	if g == nil || !g.Leading() {
		return 0
	}
	m := g.Members()
	r := g.Report()
	ctx := p.Node.Cluster.Ctx
	c.member = c.member || m.Has(c.Peer)
	order := &copyset.Change{Replaces: m.Version}
	switch {
	case m.Joint():
		return 0
	case c.given && m.Voter(c.Peer):
		return c.Old // the new peer is a voter: this change is over, and the new peer is replaced in its turn
	case c.given && m.Has(c.Peer):
		order.Changes = []copyset.MemberChange{{Peer: c.Peer, Kind: copyset.Remove}}
	case c.given && c.member:
		return c.Peer
	case !m.Has(c.Old):
		return c.Old
	case !m.Has(c.Peer):
		order.Changes = []copyset.MemberChange{{Peer: c.Peer, Chunkserver: c.to, Kind: copyset.AddLearner}}
	case g.Peer() == c.Old:
		_ = g.Yield(ctx) // tried again
		return 0
	case !m.Voter(c.Peer):
		if r.Match[c.Peer] == 0 || r.Match[c.Peer]+8 < r.Commit {
			return 0
		}
		order.Changes = []copyset.MemberChange{{Peer: c.Peer, Kind: copyset.Promote}, {Peer: c.Old, Kind: copyset.Remove}}
	default:
		return 0
	}
	p.changeMembers(s, g, order)
	return 0
}

// Moved reports whether all planned moves are done and no peer has failed.
func (m *Metaserver) Moved() bool {
	if m.Older != nil && m.Older.Lost == nil {
		return false // a metaserver will refuse it
	}
	if m.Pair != nil {
		return m.Pair.Stable()
	}
	for _, s := range m.Sets {
		if s.moves || s.change != nil {
			return false
		}
		for _, id := range s.Where() {
			if m.Nodes[id-1].out(s) {
				return false
			}
		}
	}
	return true
}

// Doomed reports whether a copyset has permanently lost its majority.
func (m *Metaserver) Doomed() bool {
	if m.Pair != nil {
		return m.Pair.doomed()
	}
	for _, s := range m.Sets {
		out, voters := 0, 0
		for _, p := range s.Peers() {
			if s.change != nil && p == s.change.Peer {
				continue
			}
			voters++
			if m.Nodes[s.At(p)-1].out(s) {
				out++
			}
		}
		if 2*out >= voters {
			return true
		}
	}
	return false
}

// Serve starts the metaserver's work for each copyset.
func (m *Metaserver) Serve() {
	if m.Pair != nil {
		m.Spawn(nil, "deletions", m.Pair.deleteFormerPeers)
		return
	}
	for _, s := range m.Sets {
		s.moves = m.Plan.Changes || m.Plan.Moves && len(m.Nodes) > len(s.Members)
		switch {
		case m.Plan.Changes:
			m.Spawn(nil, "changes", func() { m.keepChanging(s) })
		case m.opts.CrashAt == 0:
			m.Spawn(nil, "tend", func() { m.tend(s) })
		}
	}
}

// place orders the host to make and remove peers, as a metaserver does. It returns true when no order is left.
func (m *Metaserver) place(p *Process) bool {
	if m.Salvage.isLost(p.Node.ID) {
		return true // a metaserver refuses it
	}
	done := true
	obeyed := func(what string, s *Copyset, err error) {
		if err != nil {
			m.Say("chunkserver %d: copyset %d: %s: %v", p.Node.ID, s.ID, what, err)
			done = false
		}
	}
	for _, s := range m.Sets {
		for _, peer := range slices.Sorted(maps.Keys(s.gone)) {
			if s.At(peer) == p.Node.ID {
				err := m.remove(p, s, peer)
				obeyed("remove", s, err)
				if err == nil {
					p.Node.Erased[PeerName{s.ID, peer}] = true
				}
			}
		}
		for _, peer := range s.Peers() {
			switch {
			case s.At(peer) != p.Node.ID:
			case s.Members[peer] != 0 && m.Salvage != nil && s != m.Salvage.Old:
				obeyed("salvage", s, m.Salvage.obey(p))
			case s.Members[peer] != 0:
				obeyed("found", s, p.Host.Found(m.Ctx, s.ID, peer, s.Members))
			default:
				obeyed("join", s, p.Host.Join(m.Ctx, s.ID, peer))
			}
		}
	}
	return done
}

// remove deletes a former peer's replica, once a voter has confirmed that it needs none of its blocks.
func (m *Metaserver) remove(p *Process, s *Copyset, peer layout.PeerID) error {
	if g := p.Host.Group(s.ID); g != nil && g.Peer() == peer {
		if err := g.PrepareRemoval(m.Ctx, s.Where()); err != nil {
			return err
		}
	}
	m.Park(func() bool { return p.syncing == 0 }, 0)
	return p.Host.Remove(m.Ctx, s.ID, peer)
}
