package raftnode

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// A member that does not know that a removal is committed still counts the removed peer as a voter, and may need its vote.
// Raft refuses that vote if the removed peer has the longer log, and a removed peer cannot campaign. So there might never
// be a leader.
//
// The refusal must stand: a leader commits with the old voters until it has applied the removal, so the additional entries
// may be acknowledged writes. Instead, the removed peer tells the candidate which entry it has applied last:
//
//	candidate ── MsgPreVote or MsgVote, with a shorter log ──► removed peer
//	          ◄── commit notice: index and term ─────────────┘
//
// A candidate that has this entry commits it, applies the removal, and campaigns among the new members.
// chunkserver/DESIGN.md ("Membership changes") shows that this is safe, and that it ends the stall.

// msgCommitNotice is the type of a commit notice. Raft never sends this type.
const msgCommitNotice = raftpb.MsgForgetLeader

// sendCommitNotice responds to a request for a vote, if this peer is removed and its log makes raft refuse the vote.
func (w *worker) sendCommitNotice(n *Node, request *raftpb.Message) {
	candidate := position{LogTerm: request.GetLogTerm(), Last: request.GetIndex()}
	if n.members.Has(n.peer) || !candidate.behind(n.position()) {
		return
	}

	w.send(n, &raftpb.Message{
		Type: msgCommitNotice.Enum(), From: new(uint64(n.peer)), To: new(request.GetFrom()), Term: new(n.term),
		Index: new(n.RaftApplied()), LogTerm: new(n.appliedTerm),
	})
}

// receiveCommitNotice advances the commit index of a peer without a leader. Raft has no call for that, so it gets a
// MsgApp without entries in its current term, and checks itself that its log has the entry.
func (n *Node) receiveCommitNotice(notice *raftpb.Message) {
	status := n.raw.BasicStatus()
	if status.Lead != raft.None || notice.GetIndex() <= status.GetCommit() {
		return
	}

	_ = n.raw.Step(&raftpb.Message{ // fails only for a response
		Type: raftpb.MsgApp.Enum(), From: new(uint64(absentLeader)), To: new(uint64(n.peer)), Term: new(status.GetTerm()),
		Index: new(notice.GetIndex()), LogTerm: new(notice.GetLogTerm()), Commit: new(notice.GetIndex()),
	})
	_ = n.raw.ForgetLeader() // cannot fail on a follower
}
