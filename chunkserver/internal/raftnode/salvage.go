package raftnode

import (
	"context"
	"errors"
	"fmt"
	"math"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A peer salvages its copyset by accepting one entry from a leader that does not exist. The entry follows the end of
// its log, has a term far above all others, and arrives committed:
//
//	log    ··· commit ··· last │ salvage, term T │ the peer's own election, term T+1 ···
//
// Raft stores the entry with the new term and commit index in one append, and applies the log as usual. A crash
// therefore leaves all of the salvage or none of it, and recovery is the ordinary replay.
//
// The old members never learn T, because the peer ignores messages of lower terms instead of rejecting them, and does
// not campaign before it has applied the entry. So they cannot disturb the new group, even if they form a quorum.

// absentLeader is the sender of a MsgApp that a node gives to its own raft. No peer has this id, so raft's response is
// dropped. The two ids above it are raft's own.
const absentLeader = math.MaxUint64 - 2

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
	// end is the last entry that raft has handed to the log writer. Its Term is not used.
	end position
}

// Salvage makes this peer the only voter, in a term of at least term. It returns once raft has accepted the entry, or
// the reason why the replica cannot be used. It does nothing if the peer has this salvage or a later one.
func (n *Node) Salvage(ctx context.Context, c *copyset.Salvage, term uint64) error {
	return n.order(ctx, event{kind: evSalvage, salvage: c, term: term})
}

// ResumeSalvage finds the last salvage, after Start and before Attach. applied is the last one in the data.
func (n *Node) ResumeSalvage(applied copyset.Salvaged) {
	n.salvage, n.end = applied, n.position()
	before := n.appliedTerm
	for i := n.RaftApplied() + 1; i <= n.end.Last; i++ {
		term, _ := n.log.Term(i) // cannot fail within the log
		if term == before {
			continue // a salvage is the first entry of its term
		}
		before = term
		entries, err := n.log.Heads(i, i+1, 0)
		cc := &raftpb.ConfChangeV2{}
		if err != nil || entries[0].GetType() != raftpb.EntryConfChangeV2 || proto.Unmarshal(entries[0].GetData(), cc) != nil {
			continue // an unreadable entry stops the group when it is applied
		}
		if c := copyset.SalvageOf(cc); c != nil {
			n.salvage = copyset.Salvaged{Number: c.Number, Term: term}
			n.salvagePending = true
		}
	}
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
	data, err := proto.Marshal(c.Raft())
	if err != nil {
		return fmt.Errorf("raftnode: %w", err)
	}
	term = max(term, n.term+1)
	index := n.end.Last + 1
	err = n.raw.Step(&raftpb.Message{
		Type: raftpb.MsgApp.Enum(), From: new(uint64(absentLeader)), To: new(uint64(n.peer)), Term: &term,
		Index: new(n.end.Last), LogTerm: new(n.end.LogTerm), Commit: &index,
		Entries: []*raftpb.Entry{{Type: raftpb.EntryConfChangeV2.Enum(), Term: &term, Index: &index, Data: data}},
	})
	if err != nil {
		return fmt.Errorf("raftnode: %w", err)
	}
	_ = n.raw.ForgetLeader() // cannot fail on a follower
	n.salvage = copyset.Salvaged{Number: c.Number, Term: term}
	n.salvagePending = true
	n.dirCheck = nil // the order comes from a metaserver, which has confirmed the directory
	w.drain(n)
	n.Event("salvaging the copyset", nil)
	return nil
}

// outdated reports whether a message was sent before the last salvage, or by a peer that the salvage has removed.
func (s *salvaging) outdated(m *raftpb.Message) bool {
	return m.GetTerm() < s.salvage.Term && !answersOldMembers
}

// changeConf passes an applied configuration change to raft.
func (n *Node) changeConf(cc *raftpb.ConfChangeV2) {
	c := copyset.SalvageOf(cc)
	if c == nil {
		n.raw.ApplyConfChange(cc)
		return
	}
	if n.members.Joint() {
		n.raw.ApplyConfChange(&raftpb.ConfChangeV2{})
	}
	single := func(t raftpb.ConfChangeType, p layout.PeerID) {
		n.raw.ApplyConfChange(&raftpb.ConfChangeV2{Changes: []*raftpb.ConfChangeSingle{{Type: &t, NodeId: new(uint64(p))}}})
	}
	single(raftpb.ConfChangeAddNode, c.Peer)
	for _, p := range n.members.Others(c.Peer) {
		single(raftpb.ConfChangeRemoveNode, p)
	}
	if c.Number == n.salvage.Number {
		n.salvagePending = false
		if n.term == n.salvage.Term && n.state == raft.StateFollower { // otherwise this is a replay
			n.eager = eagerTicks
		}
	}
}
