package raftnode

import (
	"context"
	"errors"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
)

// A peer salvages its copyset by accepting one entry from a leader that does not exist. The entry follows the end of
// its log, has a term far above all others, and arrives committed:
//
//	log    ··· commit ··· last │ salvage, term T │ the peer's own election, term T+1 ···
//
// The old members never learn T, because the peer ignores messages of lower terms instead of rejecting them, and does
// not campaign before it has applied the entry. So they cannot disturb the new group, even if they form a quorum.

// Reasons why a peer cannot salvage its copyset.
var (
	errNoData     = errors.New("raftnode: the peer has not received any data")
	errInstalling = errors.New("raftnode: the peer is installing a raft snapshot")
	errBlocked    = errors.New("raftnode: the replica waits for free space, or for data from other replicas")
)

// salvaging is a node's part in salvages. Only the node's worker uses it.
type salvaging struct {
	// salvage is the last salvage in the log or the data, and salvagePending is set until it is applied.
	salvage        copyset.Salvaged
	salvagePending bool
}

// Salvage makes this peer the only voter, in a term of at least term. It returns once raft has accepted the entry, or
// the reason why the replica cannot be used. It does nothing if the peer has this salvage or a later one.
func (n *Node) Salvage(ctx context.Context, c *copyset.Salvage, term uint64) error {
	return n.orderChange(ctx, event{kind: evSalvage, salvage: c, term: term})
}

// beginSalvage appends the salvage's entry.
func (w *worker) beginSalvage(n *Node, c *copyset.Salvage, term uint64) error {
	if c.Number <= n.salvage.Number {
		return nil
	}
	w.drain(n) // so that n.end is the end of raft's log
	switch {
	case n.image != nil:
		return errInstalling
	case n.end.Last == 0:
		return errNoData
	case n.replica.Blocked():
		return errBlocked
	}
	term = max(term, n.term+1)
	if err := w.force(n, c.Raft(), term); err != nil {
		return err
	}
	n.salvage = copyset.Salvaged{Number: c.Number, Term: term}
	n.salvagePending = true
	n.Event("salvaging the copyset", nil)
	return nil
}

// outdated reports whether a message was sent before the last salvage, or by a peer that the salvage has removed.
func (s *salvaging) outdated(m *raftpb.Message) bool {
	return m.GetTerm() < s.salvage.Term
}

// salvaged follows a salvage that was applied.
func (n *Node) salvaged(c *copyset.Salvage) {
	if c.Number == n.salvage.Number {
		n.salvagePending = false
		if n.term == n.salvage.Term && n.state == raft.StateFollower { // otherwise this is a replay
			n.eager = eagerTicks
		}
	}
}
