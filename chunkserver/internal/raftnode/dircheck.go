package raftnode

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// position is a peer's progress: its term, and the term and index of its last entry.
type position struct{ Term, LogTerm, Last uint64 }

// behind reports whether p's log lacks entries that q's may have.
func (p position) behind(q position) bool {
	return p.LogTerm < q.LogTerm || p.LogTerm == q.LogTerm && p.Last < q.Last
}

// dirCheck lets a peer take part safely although no metaserver has confirmed its directory. The directory may be a
// stale copy that lacks votes the peer has cast and entries it has acknowledged. A nil dirCheck allows everything.
//
//	unconfirmed peer ── MsgReadIndex, nonce ──► all other voters
//	                 ◄── MsgReadIndexResp, nonce, term, position of the last entry ── each
//
// Once all have responded, the peer knows two things. The highest term is at least that of any vote it has forgotten,
// because the candidate that got the vote is one of the voters. And the furthest log has every committed entry it has
// forgotten, because the quorum that stored the entry had another member. From then on
//
//   - it votes and campaigns only in later terms, and follows no leader of an earlier term;
//   - it votes as if it had the furthest log: for no peer, itself included, whose log is behind that one.
//
// Until then it accepts no raft messages and requests no votes. While a voter is down, this lasts until a metaserver
// confirms the directory. These rules do not suffice if the directories of two voters were restored at the same time, or
// if one voter may have committed alone (awaitsMetaserver).
//
// Raft never gets the two message types. readquorum.go uses them too.
type dirCheck struct {
	nonce    uint64
	answered map[layout.PeerID]bool
	furthest position // the maximum of all responses, for term and log separately
	known    bool
}

// newDirCheck returns the check for a restarted peer. The nonce distinguishes its responses from those to earlier
// starts.
func newDirCheck(nonce uint64) *dirCheck {
	return &dirCheck{nonce: nonce, answered: map[layout.PeerID]bool{}}
}

// Known reports whether all voters have responded.
func (d *dirCheck) Known() bool { return d == nil || d.known }

// Ask returns queries for the other voters that have not responded yet. The peer must be a voter itself; otherwise
// there may be voters that it does not know of.
func (d *dirCheck) Ask(from layout.PeerID, voters []layout.PeerID) []*raftpb.Message {
	if d.Known() {
		return nil
	}
	var out []*raftpb.Message
	for _, p := range voters {
		if !d.answered[p] {
			out = append(out, &raftpb.Message{
				Type: raftpb.MsgReadIndex.Enum(), From: new(uint64(from)), To: new(uint64(p)), Commit: new(d.nonce),
			})
		}
	}
	d.known = len(out) == 0
	return out
}

// dirCheckResponse returns a peer's response to a query.
func dirCheckResponse(m *raftpb.Message, at position) *raftpb.Message {
	return &raftpb.Message{
		Type: raftpb.MsgReadIndexResp.Enum(), From: new(m.GetTo()), To: new(m.GetFrom()), Commit: new(m.GetCommit()),
		Term: new(at.Term), LogTerm: new(at.LogTerm), Index: new(at.Last),
	}
}

// Answered records a response.
func (d *dirCheck) Answered(m *raftpb.Message) {
	if d.Known() || m.GetCommit() != d.nonce {
		return
	}
	d.answered[layout.PeerID(m.GetFrom())] = true
	d.furthest.Term = max(d.furthest.Term, m.GetTerm())
	if at := (position{LogTerm: m.GetLogTerm(), Last: m.GetIndex()}); d.furthest.behind(at) {
		d.furthest.LogTerm, d.furthest.Last = at.LogTerm, at.Last
	}
}

// Accepts reports whether an incoming message may be passed to raft.
func (d *dirCheck) Accepts(m *raftpb.Message) bool {
	switch {
	case d == nil:
		return true
	case !d.known:
		return false
	}
	switch m.GetType() {
	case raftpb.MsgVote, raftpb.MsgPreVote:
		return m.GetTerm() > d.furthest.Term && !position{LogTerm: m.GetLogTerm(), Last: m.GetIndex()}.behind(d.furthest)
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap, raftpb.MsgTimeoutNow:
		return m.GetTerm() >= d.furthest.Term
	}
	return true
}

// Sends reports whether an outgoing raft message may be sent. own is this peer's position.
func (d *dirCheck) Sends(m *raftpb.Message, own position) bool {
	t := m.GetType()
	if d == nil || t != raftpb.MsgVote && t != raftpb.MsgPreVote {
		return true
	}
	return d.known && !own.behind(d.furthest) && (t == raftpb.MsgPreVote || m.GetTerm() > d.furthest.Term)
}

// position returns the peer's term and the end of its log.
func (n *Node) position() position {
	last, _ := n.log.LastIndex()
	term, _ := n.log.Term(last) // cannot fail: only the worker drops entries at the end
	return position{Term: n.raw.BasicStatus().GetTerm(), LogTerm: term, Last: last}
}

// queryVoters queries the other voters every HeartbeatTicks until all have responded. A non-voter does not, because it
// may not know all voters.
func (w *worker) queryVoters(n *Node) {
	if n.dirCheck.Known() || n.ticks%w.all.cfg.HeartbeatTicks != 0 || !n.members.Voter(n.peer) {
		return
	}
	voters := slices.DeleteFunc(n.members.Others(n.peer), func(p layout.PeerID) bool { return !n.members.Voter(p) })
	for _, m := range n.dirCheck.Ask(n.peer, voters) {
		w.send(n, m)
	}
}

// handleDirCheck handles the queries and responses of dirCheck. It returns true if the message must not reach raft.
func (w *worker) handleDirCheck(n *Node, m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgReadIndex:
		w.send(n, dirCheckResponse(m, n.position()))
		return true
	case raftpb.MsgReadIndexResp:
		n.dirCheck.Answered(m)
		return true
	}
	return !n.dirCheck.Accepts(m) || n.awaitsMetaserver()
}
