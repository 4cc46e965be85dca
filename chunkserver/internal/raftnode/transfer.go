package raftnode

import (
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/lease"
	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Leadership transfer. No write succeeds during a transfer: the new leader needs the whole log, an election, and an
// applied entry of its own term. A leader that is ordered to transfer therefore rejects a follower that is unreachable
// or more than LagMax entries behind. A leader that cannot continue picks the best follower.

// LagMax is the number of committed entries that the target of an ordered transfer may be missing.
const LagMax = 64

// follower is what a leader knows about a voter.
type follower struct {
	Peer layout.PeerID
	// Reachable is set if the voter has responded recently.
	Reachable bool
	// Impaired is set if the link to the voter is not good, although the links to a quorum are.
	Impaired bool
	// Match is the last log entry that the voter is known to have.
	Match uint64
	// Answered is the newest stamp that the voter has acknowledged.
	Answered lease.Stamp
}

// checkSuccessor returns an error if peer to cannot become leader. commit is the commit index.
func checkSuccessor(followers []follower, to layout.PeerID, commit uint64) error {
	for _, f := range followers {
		switch {
		case f.Peer != to:
		case !f.Reachable:
			return fmt.Errorf("peer %d cannot become leader: it has not responded recently", to)
		case f.Impaired:
			return fmt.Errorf("peer %d cannot become leader yet: %w", to, ErrImpaired)
		case f.Match+LagMax < commit:
			return fmt.Errorf("peer %d cannot become leader yet: it is %d entries behind", to, commit-f.Match)
		default:
			return nil
		}
	}
	return fmt.Errorf("peer %d cannot become leader", to)
}

// bestSuccessor returns the reachable follower with the longest log, or 0 if there is none. Ties go to the one that
// responded last. tried is the target of a failed transfer, or 0; it is returned only if no other follower is
// reachable. So is one with an impaired link.
func bestSuccessor(followers []follower, tried layout.PeerID) layout.PeerID {
	unimpaired := slices.DeleteFunc(slices.Clone(followers), func(f follower) bool { return f.Impaired })
	if best := longestLog(unimpaired, tried); best != 0 && best != tried {
		return best
	}
	return longestLog(followers, tried)
}

// longestLog is bestSuccessor without regard to links.
func longestLog(followers []follower, tried layout.PeerID) layout.PeerID {
	var best follower
	for _, f := range followers {
		switch {
		case !f.Reachable || f.Peer == tried && best.Peer != 0:
		case best.Peer == tried, f.Match > best.Match, f.Match == best.Match && f.Answered >= best.Answered:
			best = f
		}
	}
	return best.Peer
}

// leaderTransfer is the state of a leadership transfer. Only the node's worker uses it.
type leaderTransfer struct {
	n *Node
	// transferTicks counts the ticks since the transfer to successor began. It is 0 if there was none in this term.
	transferTicks int
	successor     layout.PeerID
}

// transfer starts a leadership transfer. It does nothing if one is in progress, because orders are repeated.
func (s *leaderTransfer) transfer(to layout.PeerID) error {
	n := s.n
	switch {
	case n.state != raft.StateLeader:
		return ErrNotLeader
	case to == n.peer || s.transferTicks > 0:
		return nil
	}
	if err := checkSuccessor(s.successors(false), to, n.commit); err != nil {
		return fmt.Errorf("raftnode: copyset %d: %w", n.id, err)
	}
	s.handOver(to)
	return nil
}

// handOver transfers leadership to a voter. It gives up the lease for the rest of the term before it notifies raft.
func (s *leaderTransfer) handOver(to layout.PeerID) {
	n := s.n
	s.transferTicks = 1
	s.successor = to
	n.endLease()
	n.raw.TransferLeader(uint64(to))
}

// AnsweredTicks is how recently a peer must have responded to be eligible as leader.
const AnsweredTicks = 4

// reachable reports whether a follower is up. A transfer to one that is down costs the term's lease and stalls writes.
// A follower that was quiesced until now counts as up if its process is alive and has not restarted since it responded
// (see rouse).
func (s *leaderTransfer) reachable(p layout.PeerID) bool {
	n := s.n
	w := s.n.w
	d := AnsweredTicks * w.all.cfg.Tick
	return n.answers.Within(p, d, w.now) || n.answers.Of(p) != 0 && w.now-n.woke <= d && w.all.liveness.Alive(n.members.Chunkservers[p])
}

// yield transfers leadership to the best successor. A failed transfer is retried until the term ends, because a leader
// without a lease is useless.
func (s *leaderTransfer) yield() {
	if best := bestSuccessor(s.successors(false), s.successor); best != 0 {
		s.handOver(best)
	}
}

// retryTransfer follows a transfer that has timed out. A leader that has become the only voter ends the transfer, because
// nothing would end its term. It may have a lease again: no other peer can be elected without its vote.
func (s *leaderTransfer) retryTransfer() {
	n := s.n
	if n.members.Voter(n.peer) && len(s.successors(false)) == 0 {
		s.transferTicks = 0
		s.successor = 0
		return
	}
	s.yield()
}

// successors returns the other voters, or nil if this peer is not the leader. If last is set, this is the last chance
// for a transfer, and a voter also counts as reachable if it has responded within an election timeout or its process is
// alive.
func (s *leaderTransfer) successors(last bool) (all []follower) {
	n := s.n
	w := s.n.w
	election := time.Duration(w.all.cfg.ElectionTicks) * w.all.cfg.Tick
	if n.state != raft.StateLeader {
		return nil
	}
	connected := n.quorumLinks(0) == linkquality.Good
	n.raw.WithProgress(func(id uint64, _ raft.ProgressType, pr progress) {
		if p := layout.PeerID(id); p != n.peer && n.members.Voter(p) {
			there := s.reachable(p) || last && (n.answers.Within(p, election, w.now) || w.all.liveness.Alive(n.members.Chunkservers[p]))
			impaired := connected && n.link(p) != linkquality.Good
			all = append(all, follower{Peer: p, Reachable: there, Impaired: impaired, Match: pr.Match, Answered: n.answers.Of(p)})
		}
	})
	return all
}

// resign makes the successor of a stopping leader campaign immediately, which saves an election timeout. It sends the
// final message of a transfer without waiting for the successor to catch up. A successor that lacks entries that the
// others have is not elected, and they campaign after their timeouts. The lease ends before the message is sent.
func (s *leaderTransfer) resign() {
	n := s.n
	w := s.n.w
	if best := bestSuccessor(s.successors(true), 0); best != 0 {
		w.send(n, n.timeoutNow(best))
	}
}

// timeoutNow returns the message that makes a follower campaign immediately.
func (n *Node) timeoutNow(to layout.PeerID) *raftpb.Message {
	return &raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), From: new(uint64(n.peer)), To: new(uint64(to)), Term: new(n.term)}
}
