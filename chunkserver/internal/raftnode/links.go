package raftnode

import (
	"errors"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Raft keeps a leader whose heartbeats pass, even if its entries do not. So the quality of a peer's links to the other
// voters decides whether it should lead. A link's quality does not depend on any disk.
//
//   - A leader steps down if the links to a quorum are down.
//   - It also does if they are late. But a leader that was elected in spite of its links first stays for a minute, so that
//     a network that is slow everywhere causes no series of elections. It does not quiesce, since the minute is counted in ticks.
//   - A peer without good links to a quorum campaigns only after the others have had their chance.
//   - A leader with such links accepts no order to transfer its leadership over a link that is not good.
//
// No message of a follower is withheld, so a bad link still serves a copyset that needs it.

const (
	// deferTicks is how many ticks a peer without good links lets pass without a leader before it campaigns. It exceeds the
	// longest election timeout of the default configuration.
	deferTicks = 20
	// stayTicks is how long a leader that has never had good links tolerates late ones.
	stayTicks = 600
)

// ErrImpaired is the reason why a leader refuses a transfer over a link that is not good.
var ErrImpaired = errors.New("the link to it was slow or broken a short time ago")

// linkState is what a node remembers of its links. Only the node's worker uses it.
type linkState struct {
	// staysUntil is the node's tick count up to which it tolerates late links as the leader.
	staysUntil int
	// ledAt is the node's tick count when it last had a leader.
	ledAt int
}

// link returns the quality of the link to a peer.
func (n *Node) link(p layout.PeerID) linkquality.Level {
	quality := n.w.all.cfg.Link
	if quality == nil || p == n.peer {
		return linkquality.Good
	}
	return quality(n.members.Chunkservers[p])
}

// hasQuorum reports whether the links to a quorum have at least the given quality.
func (n *Node) hasQuorum(worst linkquality.Level) bool {
	suffices := func(p layout.PeerID) uint64 {
		if n.link(p) > worst {
			return 0
		}
		return 1
	}
	return n.members.Quorum(suffices) == 1
}

// leadsOverBadLinks reports whether the node is a leader that needs its ticks for watchLinks: to step down, or to end the
// minute in which it tolerates late links.
func (n *Node) leadsOverBadLinks() bool {
	return n.state == raft.StateLeader && (n.ticks < n.staysUntil || !n.hasQuorum(linkquality.Recovering))
}

// watchLinks runs on each tick, and makes a leader with bad links step down.
func (n *Node) watchLinks() {
	if n.lead != 0 {
		n.ledAt = n.ticks
	}
	if n.state != raft.StateLeader {
		return
	}
	if n.hasQuorum(linkquality.Good) {
		n.staysUntil = 0
		return
	}
	tolerated := linkquality.Recovering
	if n.ticks < n.staysUntil {
		tolerated = linkquality.Late
	}
	if !n.hasQuorum(tolerated) {
		n.stepDown()
	}
}

// stepDown ends the leadership as raft does when it has lost its quorum. Entries that are still on their way would keep
// the followers from campaigning, so the best one is told to, ahead of those entries. The lease ends first.
func (n *Node) stepDown() {
	if n.raw.BasicStatus().RaftState != raft.StateLeader { // an event of this round has deposed it
		return
	}
	best := bestSuccessor(n.successors(true), 0)
	n.lease.Store(0)
	for range 2 { // the first check forgets who has responded, and the second finds no quorum
		_ = n.raw.Step(&raftpb.Message{Type: raftpb.MsgCheckQuorum.Enum(), From: new(raft.LocalApplyThread)}) // cannot fail
	}
	if n.raw.BasicStatus().RaftState == raft.StateLeader { // raft has the members of a later entry, and needs no other voter
		return
	}
	n.Event("leader stepped down: its links to the other chunkservers are slow or broken", nil)
	if best != 0 {
		n.w.queue(n.members.Chunkservers[best], Message{Copyset: n.id, Raft: n.timeoutNow(best), Overtakes: true})
	}
}

// defersCampaign reports whether m starts a campaign that a peer with better links should win.
func (n *Node) defersCampaign(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgPreVote && n.ledAt != 0 && n.ticks-n.ledAt < deferTicks && !n.hasQuorum(linkquality.Good)
}
