package raftnode

import (
	"errors"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Raft keeps a leader whose heartbeats pass, even if its entries do not. So the quality of a peer's links to the other
// voters decides whether it should lead. A link's quality depends neither on its load nor on any disk.
//
//   - Each response to a heartbeat says how good the follower's links are to a quorum that does not include the leader.
//   - A leader steps down only for a follower that is clearly better off: see outranks. There is none if a third voter is
//     down, or if all links are affected alike.
//   - A leader with good links to a quorum accepts no order to transfer its leadership over a link that is not good.
//
// No message is withheld, so a bad link still serves a copyset that needs it.

// ErrImpaired is the reason why a leader refuses a transfer over a link that is not good.
var ErrImpaired = errors.New("the link to it was slow or broken a short time ago")

// link returns the quality of the link to a peer.
func (n *Node) link(p layout.PeerID) linkquality.Level {
	quality := n.w.all.cfg.Link
	if quality == nil || p == n.peer {
		return linkquality.Good
	}
	return quality(n.members.Chunkservers[p])
}

// quorumLinks returns the quality of the worst link that this peer needs for a quorum. It does not count on the peer
// without, which may be 0.
func (n *Node) quorumLinks(without layout.PeerID) linkquality.Level {
	return linkquality.Down - linkquality.Level(n.members.Quorum(func(p layout.PeerID) uint64 {
		if p == without {
			return 0
		}
		return uint64(linkquality.Down - n.link(p))
	}))
}

// leadsOverBadLinks reports whether the node is a leader that needs its heartbeats to find a better one.
func (n *Node) leadsOverBadLinks() bool {
	return n.state == raft.StateLeader && n.quorumLinks(0) >= linkquality.Late
}

// reportLinks adds the quality of a voter's links to its response to a heartbeat. It uses the index, which raft does not
// read there. 0 is no report.
func (n *Node) reportLinks(m *raftpb.Message) {
	if m.GetType() == raftpb.MsgHeartbeatResp && n.members.Voter(n.peer) {
		m.Index = new(1 + uint64(n.quorumLinks(layout.PeerID(m.GetTo()))))
	}
}

// compareLinks makes a leader step down if a response to a recent heartbeat reports clearly better links.
func (n *Node) compareLinks(m *raftpb.Message) {
	report := m.GetIndex()
	if m.GetType() != raftpb.MsgHeartbeatResp || report == 0 || report > 1+uint64(linkquality.Down) || n.state != raft.StateLeader || m.GetTerm() != n.term {
		return
	}
	cfg := n.w.all.cfg
	recent := n.answers.Within(layout.PeerID(m.GetFrom()), time.Duration(cfg.ElectionTicks)*cfg.Tick, n.w.now)
	if recent && outranks(linkquality.Level(report-1), n.quorumLinks(0)) {
		n.stepDown(layout.PeerID(m.GetFrom()))
	}
}

// outranks reports whether a follower's links are clearly better than the leader's. Good ones outrank all others: lossy links
// are seldom late together, and carry no timely report while they are. Recovering ones do not outrank late ones, because
// after an outage of all links, some recover before the others.
func outranks(follower, leader linkquality.Level) bool {
	return follower == linkquality.Good && leader != linkquality.Good || follower == linkquality.Recovering && leader == linkquality.Down
}

// stepDown ends the leadership as raft does when it has lost its quorum. Entries that are still on their way would keep
// the followers from campaigning, so the best one is told to, ahead of those entries. The lease ends first.
// That is the peer better, unless another has a longer log: two peers with bad links could otherwise take turns.
// They still could while that peer lags, so a leader whose links only recover gives way to no other.
func (n *Node) stepDown(better layout.PeerID) {
	if n.raw.BasicStatus().RaftState != raft.StateLeader { // an event of this round has deposed it
		return
	}
	followers := n.successors(true)
	for i := range followers {
		if followers[i].Peer != better {
			followers[i].Answered = 0 // it loses a tie
		}
	}
	best := bestSuccessor(followers, 0)
	if best != better && n.quorumLinks(0) == linkquality.Recovering {
		return
	}
	n.endLease()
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
