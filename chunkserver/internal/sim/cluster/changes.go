package cluster

import (
	"errors"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// changesPerRun is the number of operations on the membership in a run, and changePauseMax the longest pause between
	// two of them.
	changesPerRun  = 4
	changePauseMax = 500 * time.Millisecond
	// changesDraw numbers the random source of WithChanges.
	changesDraw = 4
)

// replicaCounts are drawn for a new copyset, and as the goal of a change of its replica count.
var replicaCounts = []int{1, 1, 2, 3, 3, 3, 3, 3, 4, 5}

// WithChanges makes the plan that of a copyset whose membership keeps changing. No disk damages data, so no block may be
// lost.
func (p *Plan) WithChanges(seed uint64) {
	r := random(seed, planStream, changesDraw)
	p.Cure()
	p.Changes = true
	p.DisturbChanges = true
	p.ReadOutages = r.IntN(2) == 0
	p.Replicas = replicaCounts[r.IntN(len(replicaCounts))]
	p.Nodes = slices.Max(replicaCounts)
	p.Copysets = 1
	p.Versions = false

	// The run lasts as long as its changes, each of which waits for checkpoints and has faults of its own.
	p.CheckpointEvery = min(p.CheckpointEvery, 400*time.Millisecond)
	p.NemesisMax = 8 * p.NemesisMax
	p.Slow = 0
	p.Clients = 2
	p.ThinkMax = time.Second
}

// keepChanging runs random operations on a copyset's membership, one at a time. After the last fault it only replaces
// peers that are stuck.
func (m *Metaserver) keepChanging(s *Copyset) {
	for i := 0; i < changesPerRun && !m.Quiet; i++ {
		m.Sleep(m.Within(changePauseMax))
		old := m.somePeer(s)
		free := m.freeNode(s)

		switch kind := m.Dice.IntN(8); {
		case kind < 3:
			m.setReplicas(s, replicaCounts[m.Dice.IntN(len(replicaCounts))])
		case len(s.Peers()) > 1 && (kind < 5 || free == 0):
			m.replaceInPlace(s, old)
			m.Stats.ReplacedInPlace++
		case kind == 5:
			m.removeMember(s, m.addLearner(s, free), 0)
			m.Stats.TakenBack++
		case len(s.Peers()) == 1:
			m.moveOnlyReplica(s, old, free)
			m.Stats.OnlyReplicaMoves++
		default:
			m.removeMember(s, old, m.addLearner(s, free))
			m.Stats.Replaced++
		}
	}
	s.moves = false
	m.replaceStuck(s)
}

// replaceStuck replaces each peer that is stuck for longer than outMin. It does not return.
func (m *Metaserver) replaceStuck(s *Copyset) {
	var before []layout.PeerID
	for ; ; m.Sleep(outMin) {
		stuck := slices.DeleteFunc(s.Peers(), func(p layout.PeerID) bool { return !m.Nodes[s.At(p)-1].stuck(s) })
		if len(stuck) > 0 && slices.Contains(before, stuck[0]) {
			s.moves = true
			m.replaceInPlace(s, stuck[0])
			m.Stats.ReplacedInPlace++
			s.moves = false
		}
		before = stuck
	}
}

// stuck reports whether a replica waits for the result of a compare and write. Read errors that pass are enough for that, if
// the other peers have restarted or installed a raft snapshot meanwhile. It creates no checkpoints.
func (n *Node) stuck(s *Copyset) bool {
	g := n.group(s)
	return g != nil && errors.Is(g.Report().Err, apply.ErrAhead)
}

// somePeer returns a random peer.
func (m *Metaserver) somePeer(s *Copyset) layout.PeerID {
	peers := s.Peers()
	return peers[m.Dice.IntN(len(peers))]
}

// freeNode returns a random chunkserver without a peer of the copyset, or 0 if there is none.
func (m *Metaserver) freeNode(s *Copyset) layout.ChunkserverID {
	for _, i := range m.Dice.Perm(len(m.Nodes)) {
		if id := m.Nodes[i].ID; !slices.Contains(s.Where(), id) {
			return id
		}
	}
	return 0
}

// setReplicas adds or removes voters, one at a time, until the copyset has that many.
func (m *Metaserver) setReplicas(s *Copyset, count int) {
	for len(s.Peers()) < count && !m.Quiet {
		m.promote(s, m.addLearner(s, m.freeNode(s)))
		m.Stats.Added++
	}
	for len(s.Peers()) > count && !m.Quiet {
		m.removeMember(s, m.somePeer(s), 0)
		m.Stats.Removed++
	}
}

// replaceInPlace removes a peer before a new one joins on the same chunkserver.
func (m *Metaserver) replaceInPlace(s *Copyset, old layout.PeerID) {
	m.removeMember(s, old, 0)
	m.promote(s, m.addLearner(s, s.At(old)))
}

// moveOnlyReplica replaces the only voter, in two simple changes or in a joint one.
func (m *Metaserver) moveOnlyReplica(s *Copyset, old layout.PeerID, to layout.ChunkserverID) {
	peer := m.addLearner(s, to)
	if m.Dice.IntN(4) == 0 {
		m.removeMember(s, old, peer)
		return
	}
	m.promote(s, peer)
	m.removeMember(s, old, 0)
}

// addLearner creates a peer on a chunkserver, makes it a learner, and waits until it has its raft snapshot.
func (m *Metaserver) addLearner(s *Copyset, at layout.ChunkserverID) layout.PeerID {
	peer := movedPeers*layout.PeerID(1+len(s.joined)) + layout.PeerID(at)*10
	m.Say("copyset %d: peer %d joins on %d", s.ID, peer, at)
	s.joined[peer] = at
	m.wanted++

	added := func(g *multiraft.Group) bool { return g.Members().Has(peer) }
	m.changeMembers(s, added, copyset.MemberChange{Peer: peer, Chunkserver: at, Kind: copyset.AddLearner})
	for filled := false; !filled; m.Sleep(moveStep) {
		g := m.Nodes[at-1].group(s)
		filled = g != nil && g.Peer() == peer && g.Applied() > 0
	}
	return peer
}

// promote makes a learner a voter.
func (m *Metaserver) promote(s *Copyset, peer layout.PeerID) {
	m.Say("copyset %d: peer %d is promoted", s.ID, peer)
	promoted := func(g *multiraft.Group) bool { return g.Members().Voter(peer) }
	m.changeMembers(s, promoted, copyset.MemberChange{Peer: peer, Kind: copyset.Promote})
}

// removeMember removes a member, and has its replica deleted. If successor is not 0, a joint change also promotes that learner.
func (m *Metaserver) removeMember(s *Copyset, old, successor layout.PeerID) {
	m.Say("copyset %d: peer %d is removed, successor %d", s.ID, old, successor)
	changes := []copyset.MemberChange{{Peer: old, Kind: copyset.Remove}}
	if successor != 0 {
		changes = append(changes, copyset.MemberChange{Peer: successor, Kind: copyset.Promote})
	}
	removed := func(g *multiraft.Group) bool { return !g.Members().Has(old) }
	lead, index := m.changeMembers(s, removed, changes...)
	m.hooks.Left(s, &Replacement{Old: old, Peer: successor, Gone: old}, lead)

	for !m.settled(s, old, index) {
		m.Sleep(moveStep)
	}
	s.gone[old] = true
	m.wanted++
	m.Say("copyset %d: peer %d is gone", s.ID, old)
}

// changeMembers repeats an order until a leader reports that it is done. It returns that leader and its applied index. A
// leader that the order removes usually transfers its leadership first.
func (m *Metaserver) changeMembers(s *Copyset, done func(*multiraft.Group) bool, changes ...copyset.MemberChange) (lead *Node, index uint64) {
	transferFirst := m.Dice.IntN(3) > 0
	order := func(p *Process) {
		g := p.Host.Group(s.ID)
		if lead != nil || g == nil || !g.Leading() {
			return
		}

		members := g.Members()
		leaves := slices.Contains(changes, copyset.MemberChange{Peer: g.Peer(), Kind: copyset.Remove})
		switch {
		case members.Version < s.version || members.Joint():
		case done(g):
			lead, index = p.Node, g.Applied()
			s.version = members.Version
		case leaves && transferFirst && len(members.Conf.GetVoters()) > 1:
			_ = g.Yield(m.Ctx) // retried
		default:
			p.changeMembers(s, g, &copyset.Change{Replaces: members.Version, Changes: changes})
		}
	}

	for ; lead == nil; m.Sleep(moveStep) {
		for _, id := range s.Where() {
			m.call(Outside, int(id), "change", callMin, true, order)
		}
	}
	return lead, index
}

// changeMembers gives a leader an order. The caller retries it.
func (p *Process) changeMembers(s *Copyset, g *multiraft.Group, order *copyset.Change) {
	cl := p.Node.Cluster
	if order.Replaces >= s.ordered {
		s.ordered = order.Replaces + 1
		cl.hooks.Changing(s, p.Node)
	}
	if err := g.ChangeMembers(cl.Ctx, order); err != nil {
		cl.Say("copyset %d: %v", s.ID, err)
	}
}

// WriteOnce starts a new client that writes a sector, first at the given chunkserver.
func (cl *Cluster) WriteOnce(s *Copyset, at *Node) {
	c := cl.addClient(singleWriters + len(cl.Clients))
	c.leader[s] = at.ID
	cl.Spawn(nil, "writer", func() {
		c.One(s, &Operation{Kind: copyset.OpWrite, First: c.rng.IntN(Area), N: 1})
		c.Done = true
	})
}

// singleWriters is added to the number of a client of WriteOnce to name its initiator.
const singleWriters = 2 * probers
