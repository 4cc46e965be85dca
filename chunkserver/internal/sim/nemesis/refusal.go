package nemesis

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// refusal delays the refusal of a vote, and the question that follows it, until the refused peer has heard its leader
// again. The caller sets the first three fields.
//
//	leader    cut off from both ───────────────────────┬─► heard by the second only ──────────┬─► cut off
//	first     campaigns, its votes are lost ─► refuses │ the second ···························│·► arrives ┐
//	second    campaigns too ───────────────────────────┘ answers the leader                    │           ├ does it elect the first?
//	first                                                asks for its vote once more ─► ·······┴·► arrives ┘
type refusal struct {
	Copyset layout.CopysetID
	Leader  layout.ChunkserverID
	Term    uint64
	// From is the first, To the second; 0 until a vote is refused in a higher term.
	From, To layout.ChunkserverID
	// Msgs are on their way from the first to the second: the refusal, then the question.
	Msgs []multiraft.Message
}

// Take reports whether a message is lost or held back.
func (r *refusal) Take(from, to layout.ChunkserverID, m multiraft.Message) bool {
	t := m.Raft.GetType()
	switch {
	case m.Copyset != r.Copyset:
		return false
	case from == r.Leader || to == r.Leader: // entries are lost: the second does not elect the first if it has more of them
		return from != r.To && to != r.To || t == raftpb.MsgApp
	case r.To == 0 && t == raftpb.MsgPreVoteResp && m.Raft.GetReject() && m.Raft.GetTerm() > r.Term:
		r.From, r.To = from, to
		r.Msgs = append(r.Msgs, m)
		return true
	case t == raftpb.MsgPreVote && from == r.From && to == r.To:
		r.Msgs = append(r.Msgs, m)
		return true
	}
	return t == raftpb.MsgVote
}

// Asked reports whether both messages are on their way.
func (r *refusal) Asked() bool { return len(r.Msgs) > 1 }
