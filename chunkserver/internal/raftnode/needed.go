package raftnode

import (
	"math"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Any voter may be the leader when an absent member returns, so each must know which entries that member lacks. The
// leader computes the index from raft's progress, and sends it with its entries and heartbeats.
//
// A new leader knows nothing about a voter that has not responded to it. Until all have, every peer keeps the index that
// it had. A peer that has just started assumes that its whole log is needed, because it has truncated the rest. So the
// index need not be stored. A wrong one costs disk space or a raft snapshot, never data.

// neededUnknown is Message.NeededFrom of a leader that has not heard from every voter. No log has that entry.
const neededUnknown = 1

// NeededAfter returns the index up to which the members have the log. Those that need a raft snapshot do not count until
// it is being sent.
func (p *published) NeededAfter() uint64 { return p.neededAfter.Load() }

// updateNeeded computes the index on a leader.
func (n *Node) updateNeeded() {
	first, err := n.log.FirstIndex()
	if err != nil { // the log is being removed
		return
	}

	after := uint64(math.MaxUint64)
	known := true
	n.raw.WithProgress(func(id uint64, _ raft.ProgressType, pr progress) {
		switch {
		case pr.Next < first: // the log cannot help it
		case pr.PendingSnapshot > 0:
			after = min(after, pr.PendingSnapshot)
		case pr.Match > 0:
			after = min(after, max(pr.Match, first-1))
		case n.members.Voter(layout.PeerID(id)), n.aloneSince != 0: // a takeover has made the absent voter a learner
			known = false
		}
	})
	if !known {
		n.neededFrom = neededUnknown
		return
	}

	after = min(after, n.commit)
	n.neededAfter.Store(after)
	n.neededFrom = after + 1
}

// neededFor returns Message.NeededFrom for an outgoing message.
func (o *owned) neededFor(m *raftpb.Message) uint64 {
	if t := m.GetType(); t != raftpb.MsgApp && t != raftpb.MsgHeartbeat {
		return 0
	}
	return o.neededFrom
}

// learnNeeded takes the index from a leader's message.
func (n *Node) learnNeeded(ev *event) {
	switch ev.neededFrom {
	case 0, neededUnknown:
	default:
		n.neededAfter.Store(ev.neededFrom - 1)
	}
}
