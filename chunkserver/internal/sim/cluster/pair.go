package cluster

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// pairDraw numbers the random source of WithPair.
const pairDraw = 7

// WithPair makes the plan that of one copyset in a pool with two replicas.
func (p *Plan) WithPair(seed uint64) {
	r := random(seed, planStream, pairDraw)
	p.Pair = true
	p.Restores, p.Resizes, p.Hasty = r.IntN(2) == 0, r.IntN(2) == 0, r.IntN(2) == 0
	p.DownAfter = []time.Duration{600 * time.Millisecond, 2 * time.Second}[r.IntN(2)]
	p.ReplaceAfter = 6 * time.Second
	p.Copies = r.IntN(3) == 0 && p.Ill == Healthy

	p.Nodes, p.Copysets, p.Replicas = 4, 1, 2
	p.Sick = min(p.Sick, 1)
	p.Hopeless = false
	p.Versions = false
	p.PreviousRelease, p.Upgrading = false, false

	// A return takes several heartbeats and a checkpoint, and needs both chunkservers meanwhile.
	p.CheckpointEvery = min(p.CheckpointEvery, 400*time.Millisecond)
	p.NemesisMax = 3 * p.NemesisMax
	p.Clients = 2
	p.ThinkMax = time.Second
}

// Pair has the metaservers of a copyset in a pool with two replicas. They know only what heartbeats tell them, and act only
// through the orders in their responses.
type Pair struct {
	*Cluster
	Set *Copyset
	// Active has the active metaserver of each etcd. The last is the newest. An earlier one belongs to an etcd that a restore has
	// replaced, and that still runs.
	Active []*Active
	// members is the newest membership that any replica has applied, at the index changed. No metaserver may use it.
	members *copyset.Members
	changed uint64
	// tokens and revision are the last token and election revision.
	tokens   uint64
	revision int64
}

func newPair(cl *Cluster) *Pair {
	t := &Pair{Cluster: cl, Set: cl.Sets[0], members: &copyset.Members{}}
	t.Active = []*Active{t.elect(Metadata{Members: t.members, Want: 2})}
	return t
}

// Newest returns the metaserver of the newest etcd.
func (t *Pair) Newest() *Active { return t.Active[len(t.Active)-1] }

// token returns a new token for a confirmation.
func (t *Pair) token() uint64 {
	t.tokens++
	return t.tokens
}

// elect returns a metaserver that has just been elected, and has heard nothing yet.
func (t *Pair) elect(m Metadata) *Active {
	t.revision++
	return &Active{pair: t, Metadata: m, Revision: t.revision, since: t.Now, fine: map[layout.PeerID]time.Duration{}}
}

// FailOver has another metaserver become active, with the given metadata.
func (t *Pair) FailOver(m Metadata) {
	t.Stats.Failovers++
	t.Active[len(t.Active)-1] = t.elect(m)
	t.Say("metaserver %d is active", t.Newest().Revision)
}

// Restore starts a new etcd from a backup. The previous one keeps running.
func (t *Pair) Restore(backup Metadata) {
	t.Stats.Restores++
	backup.joining = 0
	if backup.Record != nil {
		backup.Record = new(t.hooks.Forget(*backup.Record, t.token()))
	}
	t.Active = []*Active{t.Newest(), t.elect(backup)}
	t.Say("metaserver %d is active after a restore of version %d, for %d replicas", t.Newest().Revision, backup.Members.Version, backup.Want)
}

// StopOldEtcd leaves only the newest metaserver.
func (t *Pair) StopOldEtcd() { t.Active = []*Active{t.Newest()} }

// Current returns the chunkservers whose replicas the newest metaserver lists.
func (t *Pair) Current() (nodes []*Node) {
	if r := t.Newest().Record; r != nil {
		for _, p := range r.Current {
			nodes = append(nodes, t.Nodes[t.Set.At(p)-1])
		}
	}
	return nodes
}

// Stable reports whether two working replicas are listed, and no other is left.
func (t *Pair) Stable() bool {
	a, current := t.Newest(), t.Current()
	failed := func(n *Node) bool { return n.out(t.Set) || n.group(t.Set) == nil || n.group(t.Set).Report().Err != nil }
	return len(current) == 2 && len(t.Set.Peers()) == 2 && a.Retiring == 0 && a.Members.Version == t.members.Version &&
		!slices.ContainsFunc(current, failed)
}

// doomed reports whether the voters have permanently lost their majority, and no current replica is left either.
func (t *Pair) doomed() bool {
	voters, out := t.members.Conf.GetVoters(), 0
	for _, p := range voters {
		if t.Nodes[t.Set.At(layout.PeerID(p))-1].out(t.Set) {
			out++
		}
	}
	works := func(n *Node) bool { return !n.out(t.Set) }
	return 2*out >= len(voters) && !slices.ContainsFunc(t.Current(), works) || len(t.Current()) == 1 && !works(t.Current()[0])
}

// acceptStale may have an administrator create the file NEWEST in a stale directory, and reports whether that has happened. Nothing
// is lost by that if it needs the vote of a current replica for everything.
func (t *Pair) acceptStale(n *Node) bool {
	if t == nil {
		return false
	}
	g, r := n.group(t.Set), t.Newest().Record
	if g == nil || r == nil {
		return false
	}
	m := g.Members()
	needed := func(p layout.PeerID) bool { return p != g.Peer() && m.Voter(p) }
	if len(m.Conf.GetVoters()) > 2 || !slices.ContainsFunc(r.Current, needed) {
		return false
	}

	t.Say("chunkserver %d is accepted with the file NEWEST", n.ID)
	t.Stats.StaleAccepted++
	t.Older = nil
	for _, a := range t.Active {
		if a.Record != nil {
			a.Record = new(a.Record.Doubt(g.Peer(), t.token()))
		}
	}
	return true
}

// join creates an empty peer on a chunkserver that has none. It returns 0 if there is no such chunkserver yet.
func (t *Pair) join(usable func(layout.ChunkserverID) bool) layout.PeerID {
	s := t.Set
	for _, i := range t.Dice.Perm(len(t.Nodes)) {
		if at := t.Nodes[i].ID; usable(at) && !slices.Contains(s.Where(), at) {
			peer := movedPeers*layout.PeerID(1+len(s.joined)) + layout.PeerID(at)*10
			t.Say("copyset %d: peer %d joins on %d", s.ID, peer, at)
			s.joined[peer] = at
			t.Meta.wanted++
			return peer
		}
	}
	return 0
}

// followMembers records the newest membership, after each step.
func (t *Pair) followMembers() {
	for _, n := range t.Nodes {
		if g := n.group(t.Set); g != nil && g.Members().Version > t.members.Version {
			t.members, t.changed = g.Members(), g.Applied()
		}
	}
}

// deleteFormerPeers keeps deleting the replicas that are no members, and that no metaserver wants to add.
func (t *Pair) deleteFormerPeers() {
	for s := t.Set; ; t.Sleep(moveStep) {
		for _, p := range s.Peers() {
			wanted := slices.ContainsFunc(t.Active, func(a *Active) bool { return a.joining == p })
			if t.members.Version > 0 && !t.members.Has(p) && !wanted && t.votersHave(t.changed) {
				t.Say("copyset %d: peer %d is gone", s.ID, p)
				s.gone[p] = true
				t.Meta.wanted++
			}
		}
	}
}

// votersHave reports whether the checkpoints of all working voters include an index.
func (t *Pair) votersHave(index uint64) bool {
	return !slices.ContainsFunc(t.members.Conf.GetVoters(), func(p uint64) bool {
		return !t.Nodes[t.Set.At(layout.PeerID(p))-1].checkpointed(t.Set, index)
	})
}
