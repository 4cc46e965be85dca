package raftnode

import (
	"context"
	"fmt"
	"math"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A configuration change is visible to other goroutines at every stage, so that LastChange misses none:
//
//	order ──► inbox ──► raft ──► log ──► applied
//	          changesOrdered     lastChange

const (
	// absentLeader is the sender of a MsgApp that a node gives to its own raft. No peer has this id, so raft's response is
	// dropped. The two ids above it are raft's own.
	absentLeader = math.MaxUint64 - 2
	// changeUnplaced is the result of LastChange while a change has no index yet.
	changeUnplaced = math.MaxUint64
	// changeBytesMax is more than the size of any configuration change.
	changeBytesMax = 1024
)

// LastChange returns an index after which the log has no configuration change, and gets none from an order that has arrived.
func (p *published) LastChange() uint64 {
	if p.changesOrdered.Load() > 0 {
		return changeUnplaced
	}
	return p.lastChange.Load()
}

// orderChange is order for an event that may change the configuration.
func (n *Node) orderChange(ctx context.Context, ev event) error {
	n.changesOrdered.Add(1)
	return n.order(ctx, ev)
}

// beginChange handles an event of orderChange.
func (w *worker) beginChange(n *Node, ev *event) error {
	defer n.changesOrdered.Add(-1)
	switch ev.kind {
	case evSalvage:
		return w.beginSalvage(n, ev.salvage, ev.term)
	case evTakeOver:
		return w.beginTakeover(n, ev.conf)
	case evConfirm:
		return n.confirm(ev.conf)
	}
	if n.state != raft.StateLeader {
		return ErrNotLeader
	}
	if err := ev.change.Check(n.members); err != nil {
		return err
	}
	return n.proposeChange(ev.change.Raft())
}

// proposeChange proposes a configuration change. Raft appends an empty entry instead while another one is not applied.
func (n *Node) proposeChange(cc *raftpb.ConfChangeV2) error {
	if err := n.raw.ProposeConfChange(cc); err != nil {
		return err
	}
	n.lastChange.Store(changeUnplaced)
	return nil
}

// force appends a configuration change in a new term, and commits the whole log. Raft must have no Ready. It stores the entry
// with the new term and commit index in one append, and applies the log as usual. A crash therefore leaves all of the change or
// none of it, and recovery is the ordinary replay.
func (w *worker) force(n *Node, cc *raftpb.ConfChangeV2, term uint64) error {
	data, err := proto.Marshal(cc)
	if err != nil {
		return fmt.Errorf("raftnode: %w", err)
	}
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
	n.dirCheck = nil         // the order comes from a metaserver, which has confirmed the directory
	w.drain(n)
	return nil
}

// changeIn returns an entry's configuration change, or nil. An unreadable one stops the group when it is applied.
func changeIn(e *raftpb.Entry) *raftpb.ConfChangeV2 {
	if e.GetType() != raftpb.EntryConfChangeV2 {
		return nil
	}
	cc := &raftpb.ConfChangeV2{}
	if proto.Unmarshal(e.GetData(), cc) != nil {
		return nil
	}
	return cc
}

// noteEntries follows entries that raft hands to the log writer. They may replace the end of the log.
func (n *Node) noteEntries(entries []*raftpb.Entry) {
	last := entries[len(entries)-1]
	n.end = position{LogTerm: last.GetTerm(), Last: last.GetIndex()}

	before := n.lastChange.Load()
	index := min(before, entries[0].GetIndex())
	for _, e := range entries {
		if cc := changeIn(e); cc != nil {
			index = e.GetIndex()
			n.noteTakeover(cc, e.GetTerm())
		}
	}
	if index != before {
		n.lastChange.Store(index)
	}
}

// ResumeChanges finds the forced changes in the log, after Start and before Attach. applied is the last salvage in the data.
func (n *Node) ResumeChanges(applied copyset.Salvaged) {
	n.salvage, n.end = applied, n.position()
	n.lastChange.Store(n.end.Last) // most entries are not read here
	n.resumeTakeovers()

	before := n.appliedTerm
	for i := n.RaftApplied() + 1; i <= n.end.Last; i++ {
		term, _ := n.log.Term(i) // cannot fail within the log
		mayPromote := n.aloneSince != 0 && n.log.BytesAfter(i-1)-n.log.BytesAfter(i) < changeBytesMax
		if term == before && !mayPromote {
			continue // a forced change is the first entry of its term
		}
		before = term
		entries, err := n.log.Heads(i, i+1, 0)
		if err != nil {
			continue // an unreadable entry stops the group when it is applied
		}
		cc := changeIn(entries[0])
		if c := copyset.SalvageOf(cc); c != nil {
			n.salvage = copyset.Salvaged{Number: c.Number, Term: term}
			n.salvagePending = true
		}
		n.noteTakeover(cc, term)
	}
}

// changeConf passes an applied configuration change to raft.
func (n *Node) changeConf(cc *raftpb.ConfChangeV2) {
	if c := copyset.SalvageOf(cc); c != nil {
		n.forceVoter(c.Peer, raftpb.ConfChangeRemoveNode)
		n.salvaged(c)
	} else if c := copyset.TakeoverOf(cc); c != nil {
		n.forceVoter(c.Peer, raftpb.ConfChangeAddLearnerNode)
	} else {
		n.raw.ApplyConfChange(cc)
	}
}

// forceVoter makes a peer raft's only voter, by applying a change of the given type to all others.
func (n *Node) forceVoter(voter layout.PeerID, others raftpb.ConfChangeType) {
	if n.members.Joint() {
		n.raw.ApplyConfChange(&raftpb.ConfChangeV2{})
	}
	single := func(t raftpb.ConfChangeType, p layout.PeerID) {
		n.raw.ApplyConfChange(&raftpb.ConfChangeV2{Changes: []*raftpb.ConfChangeSingle{{Type: &t, NodeId: new(uint64(p))}}})
	}
	single(raftpb.ConfChangeAddNode, voter)
	for _, p := range n.members.Others(voter) {
		single(others, p)
	}
}
