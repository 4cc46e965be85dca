package raftnode

import (
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/lease"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The read lease; package lease has the proof. Everything else that could end a term early is ruled out:
//
//   - Missed ticks are never made up (worker.nextTick).
//   - A restarted peer may have promised not to vote, so it grants no vote for ElectionTicks ticks (Node.quarantine).
//   - A follower that has a leader is not given responses from other peers (worker.step). Raft campaigns only without a
//     leader (worker.tick).
//   - Votes in a leadership transfer ignore the promise, so the leader gives up the lease for the rest of the term
//     before it notifies raft (leaderTransfer.handOver).
//
// A restarted peer may therefore campaign when a leader transfers to it: earlier leases expired before that leader was
// elected. Any leader elected since has the votes of a quorum, which no longer votes in an earlier term, nor twice in
// the same one.

// readLease is the state from which the lease's expiry is computed. Only the node's worker uses it.
type readLease struct {
	n       *Node
	answers lease.Acks // leader: the acknowledgements that extend the lease
	echo    lease.Echo // follower: the stamp to echo to the leader
}

// LeaseEnd returns when this leader's read lease expires, on the workers' clock, or 0 if it has none.
func (p *published) LeaseEnd() time.Duration { return time.Duration(p.lease.Load()) }

// Leased reports whether this peer has a lease by its own clock. Readers check it before and after the read, and also
// wait for ConfirmRead.
func (n *Node) Leased() bool {
	end := n.LeaseEnd()
	return end != 0 && n.w.all.now() < end
}

// NoLease returns the reply to a read that found no lease. It wakes a quiesced leader, so that a retry finds one.
func (n *Node) NoLease() Reply {
	switch {
	case n.failure.Load() != nil:
		return n.failed()
	case n.leading.Load():
		n.readRefused.Store(true)
		if n.Quiet() {
			n.w.post(event{n: n, kind: evWake})
		}
		return Reply{Status: NotReady}
	}
	return n.notLeader()
}

// Touch records a read, which keeps the node awake.
func (p *published) Touch() {
	if !p.used.Load() {
		p.used.Store(true)
	}
}

// arrive makes the round's newest stamp the one to echo, if raft follows its sender.
func (l *readLease) arrive() {
	n := l.n
	leader := layout.PeerID(0)
	if n.state == raft.StateFollower {
		leader = n.lead
	}
	l.echo.Settle(n.term, leader)
}

// stampFor returns the stamp that m carries.
func (l *readLease) stampFor(m *raftpb.Message) lease.Stamp {
	w := l.n.w
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgHeartbeat:
		return lease.At(w.now)
	case raftpb.MsgAppResp, raftpb.MsgHeartbeatResp:
		return l.echo.To(m.GetTerm(), layout.PeerID(m.GetTo()))
	}
	return 0
}

// acknowledge records that a follower echoed a stamp of this leader's term.
func (l *readLease) acknowledge(m *raftpb.Message, at lease.Stamp) {
	n := l.n
	w := l.n.w
	if n.state != raft.StateLeader || m.GetTerm() != n.term {
		return
	}
	from := layout.PeerID(m.GetFrom())
	l.answers.Note(from, at, w.now)
	if m.GetType() == raftpb.MsgAppResp && !m.GetReject() {
		n.accepted.Note(from, at, w.now)
	}
}

// publishLease computes the lease's expiry from the acknowledged stamps.
func (l *readLease) publishLease() {
	n := l.n
	w := l.n.w
	handsOver := n.transferTicks > 0
	if n.dead || n.state != raft.StateLeader || n.quiet || handsOver || n.appliedTerm != n.term {
		n.endLease()
		return
	}

	end := l.answers.End(n.peer, w.now, w.all.cfg.leaseLength(), n.members.Quorum)
	if end > w.now {
		n.reads.accept(n.term, n.members)
	} else {
		n.reads.refuse() // a quorum is silent, and the clients had better look for another leader
	}
	n.lease.Store(int64(end))
}

// endLease stops all reads, including those that wait for their confirmation.
func (n *Node) endLease() {
	n.lease.Store(0)
	n.reads.refuse()
}
