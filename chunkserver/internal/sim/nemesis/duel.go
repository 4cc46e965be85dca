package nemesis

import (
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
)

// In a duel a new leader follows an old one that does not know of it. One client writes at the electing chunkservers,
// and others read at the old leader as often as they can. Only the lease keeps their reads from being stale.
const (
	// duelsMax bounds the duels of a run: each makes its history longer.
	duelsMax = 2
	// duelTime is the length of a duel: an election timeout and a little more, on the slowest clock.
	duelTime = 2200 * time.Millisecond
	// soonMax is the longest time until the old leader loses its followers.
	soonMax = 20 * time.Millisecond
	// electMax is the time within which a follower that does not hear its leader asks for votes, again and again.
	electMax = 1800 * time.Millisecond
	// freshMax is the greatest age of a follower's last answer to its leader when a duel begins.
	freshMax = 4 * cluster.Latency
)

// duel has a new leader follow the old one in one of six ways.
func (x *Nemesis) duel(s *cluster.Copyset) {
	if x.duels == duelsMax {
		return
	}
	x.Net.Heal()
	writer := x.second(s)
	old, a, b, ok := x.Trio(s)
	if x.Quiet || !ok || a.Process == nil || b.Process == nil || writer == nil {
		return
	}
	x.duels++
	kind := x.Dice.IntN(6)
	x.Say("duel %d: chunkserver %d leads copyset %d", kind, old.ID, s.ID)
	var refused *refusal
	switch kind {
	case 3, 4: // b campaigns, and needs one vote
		x.cut(old, b)
		x.Sleep(electMax)
	case 5: // both followers campaign
		refused = x.refuse(s, old, a, b)
	}
	if x.Quiet || a.Process == nil {
		return
	}
	end := x.Now + duelTime
	x.probe(s, writer, old, []*cluster.Node{a, b}, end)
	x.Sleep(x.Within(soonMax))
	if x.Quiet {
		return
	}
	switch kind {
	case 0: // the old leader is cut off, and the others elect in their time
	case 1: // the old leader is stopped meanwhile, and reads wait until it goes on
		if p := old.Process; p != nil {
			x.Stats.Pauses++
			p.Paused = true
			x.After(x.Within(duelTime/2), func() { p.Paused = false })
		}
	case 2: // the old leader hands over, and does not hear the result
		x.hand(s, old, a)
	case 3: // a, which has promised the old leader not to vote, starts again
		if a.Process != nil {
			a.Process.Crash()
			x.After(time.Millisecond, a.Start)
		}
	case 4: // a, which has promised the same, is stopped, and answers the missed messages when it goes on
		if p := a.Process; p != nil {
			x.Stats.Pauses++
			p.Paused = true
			x.Sleep(300*time.Millisecond + x.Within(500*time.Millisecond))
			p.Paused = false
			x.Sleep(2*cluster.Latency + x.Within(freshMax))
		}
	case 5: // the late refusal of a vote reaches a follower that has promised the same
		if refused.To != 0 {
			x.Net.Deliver(refused.From, refused.To, refused.Msgs)
		}
	}
	x.lonely(old, end)
	for x.Now < end && !x.Quiet {
		x.Sleep(100 * time.Millisecond)
	}
}

// refuse has both followers of a leader campaign until the refusal of a vote is on its way, if there is one; see
// refusal.
func (x *Nemesis) refuse(s *cluster.Copyset, old, a, b *cluster.Node) *refusal {
	r := &refusal{Copyset: s.ID, Leader: old.ID, Term: old.Process.Host.Group(s.ID).Report().Term}
	x.Net.Take = r.Take
	x.Park(func() bool { return r.To != 0 || x.Quiet }, x.Now+electMax)
	x.Park(func() bool { return r.To == 0 || r.Asked() || x.Quiet }, x.Now+electMax)
	x.cut(old, a)
	x.cut(old, b)
	x.Net.Take = nil
	return r
}

// cut cuts two chunkservers off from each other.
func (x *Nemesis) cut(a, b *cluster.Node) {
	if !x.Quiet {
		x.Net.Cut[a.ID][b.ID], x.Net.Cut[b.ID][a.ID] = true, true
	}
}

// lonely cuts a chunkserver off from the other chunkservers, but not from the clients, until a time.
func (x *Nemesis) lonely(n *cluster.Node, until time.Duration) {
	x.Stats.Partitions++
	for _, other := range x.Nodes {
		x.cut(n, other)
	}
	x.After(until-x.Now, func() { x.Net.Cut = [cluster.NodesMax + 1][cluster.NodesMax + 1]bool{} })
}

// hand asks a leader to hand over. From then on the leader hears no chunkserver.
func (x *Nemesis) hand(s *cluster.Copyset, from, to *cluster.Node) {
	p := from.Process
	other := to.Process
	if p == nil || p.Host == nil || other == nil || other.Host == nil || other.Host.Group(s.ID) == nil {
		return
	}
	x.Stats.Transfers++
	peer := other.Host.Group(s.ID).Peer()
	asked := false
	x.Spawn(p, "hand", func() {
		if g := p.Host.Group(s.ID); g != nil {
			_ = g.TransferLeader(x.Ctx, peer) // it may not lead any more
		}
		asked = true
	})
	x.Park(func() bool { return asked }, x.Now+2*cluster.Latency)
	for _, n := range x.Nodes {
		x.Net.Cut[n.ID][from.ID] = !x.Quiet
	}
	x.Sleep(2 * cluster.Latency)
}

// second returns a new client that the copyset knows, or nil if that takes longer than secondMax.
func (x *Nemesis) second(s *cluster.Copyset) *cluster.Client {
	c := x.Prober(x.duels)
	known := false
	x.Spawn(nil, "second", func() {
		c.Raise(s)
		known = true
	})
	x.Park(func() bool { return known }, x.Now+secondMax)
	if !known {
		return nil
	}
	return c
}

// secondMax is the time limit of second.
const secondMax = 3 * time.Second

// probe has one client write at the electing chunkservers and three read: two at the old leader, one at the others.
// It returns the first two.
func (x *Nemesis) probe(s *cluster.Copyset, writer *cluster.Client, old *cluster.Node, others []*cluster.Node, end time.Duration) []*cluster.Client {
	at := x.Dice.IntN(cluster.Area)
	x.Clients = append(x.Clients, writer)
	x.Spawn(nil, "writer", func() {
		for x.Now < end && x.Finding == nil {
			writer.Insist(s, at, others, end)
		}
		writer.Done = true
	})
	var readers []*cluster.Client
	for _, where := range [][]*cluster.Node{{old}, {old}, others} {
		reader := writer.Reader()
		x.Spawn(nil, "reader", func() { reader.Watch(s, at, where, end) })
		readers = append(readers, reader)
	}
	return readers[:2]
}
