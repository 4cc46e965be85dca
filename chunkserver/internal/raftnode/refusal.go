package raftnode

import (
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/diskspace"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A follower drops missed entries for which its disk has no space, and rejects the next MsgApp. The log may have far more
// than the replica needs in the end, because it includes what was deleted since. So unless a checkpoint makes space, the
// follower gets a raft snapshot. If that fails too, the log is tried again after raftsnap's backoff.

const (
	// refusalPause is how long a leader waits for a follower's checkpoint before it resends, and refusalMax how long it
	// keeps resending the same entry.
	refusalPause = time.Second
	refusalMax   = 8 * time.Second
)

// refusal records that a follower has not taken the missed entries from index on.
type refusal struct {
	term, index    uint64
	since, retryAt time.Duration
	// final means that the follower needs a raft snapshot.
	final bool
}

// noteRejection looks at a message before raft steps it.
func (n *Node) noteRejection(m *raftpb.Message, from layout.ChunkserverID) {
	if m.GetType() != raftpb.MsgAppResp || !m.GetReject() || n.state != raft.StateLeader || m.GetTerm() != n.term {
		return
	}
	p := layout.PeerID(m.GetFrom())
	if !slices.ContainsFunc(n.missed, func(r *logRead) bool { return r.to == p && r.lo <= m.GetIndex() }) {
		return
	}

	now := n.w.now
	x, repeated := n.refusals[p]
	verdict := n.replica.SpaceForMissed(from)
	if !repeated || verdict == diskspace.Open {
		x = refusal{term: n.term, index: m.GetRejectHint() + 1, since: now}
	}
	switch {
	case verdict == diskspace.Open: // the entries were lost, or the disk's report is on its way
		x.retryAt = now + n.w.all.cfg.Tick
	case verdict == diskspace.Low && now-x.since < refusalMax:
		x.retryAt = now + refusalPause
	case !x.final:
		x.final = true
		n.Event("lagging replica has no space for the writes that it has missed, and will get a raft snapshot", nil)
	}
	if n.refusals == nil {
		n.refusals = map[layout.PeerID]refusal{}
	}
	n.refusals[p] = x
}

// marginClaim marks a MsgApp in its RejectHint, which raft does not read in that type of message.
const marginClaim = 1

// ClaimsMargin reports whether the missed entries of a MsgApp may use the follower's whole margin, as uncommitted ones may.
func ClaimsMargin(m *raftpb.Message) bool { return m.GetRejectHint() == marginClaim }

// claimMargin marks a message of missed entries if a host waits for that follower, a raft snapshot has failed, and the other
// voters are not just late. The copyset could otherwise not even commit the deletion that frees the space.
func (n *Node) claimMargin(m *raftpb.Message) {
	to := layout.PeerID(m.GetTo())
	first := m.GetIndex() + 1
	if len(m.GetEntries()) == 0 || m.GetCommit() < first || !n.retries.Failed(to) || !n.members.Voter(to) {
		return
	}
	heard := func(p layout.PeerID) bool { return n.answers.Within(p, silenceMax, n.w.now) }
	if n.urgency(first) == awaitedFollower && !n.majorityHas(first, heard) {
		m.RejectHint = new(uint64(marginClaim))
	}
}

// dropEndedRefusals forgets the refusals of followers that have the entry by now, or are being sent a raft snapshot.
func (n *Node) dropEndedRefusals() {
	maps.DeleteFunc(n.refusals, func(p layout.PeerID, x refusal) bool {
		pr := n.progressOf(p, x.term)
		return pr.Next == 0 || pr.State == tracker.StateSnapshot || pr.Match >= x.index
	})
}
