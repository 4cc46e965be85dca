package raftnode

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
)

// outgoing is a message with its destination.
type outgoing struct {
	to layout.ChunkserverID
	m  Message
}

// appendRequest is the update of a MsgStorageAppend, with the responses to send once it is durable.
type appendRequest struct {
	n      *Node
	update raftlog.Update
	local  []*raftpb.Message
	remote []outgoing
	// began is set if Config.Appended measures the request, whose entries have a payload of bytes.
	began time.Duration
	bytes int64
}

// Written sends the responses. It runs on the log writer's goroutine.
func (r *appendRequest) Written(err error) {
	n := r.n
	if err != nil {
		n.w.post(event{n: n, kind: evFail, err: err})
		return
	}
	for _, o := range r.remote {
		n.w.all.net.Send(o.to, []Message{o.m})
	}
	for _, m := range r.local {
		n.w.post(event{n: n, kind: evLocal, msg: m})
	}
	n.appending.Add(-1)
	if a := n.w.all; r.began != 0 {
		a.cfg.Appended(r.bytes, a.now()-r.began)
	}
}

// measured reports whether an append is one for Config.Appended.
func (n *Node) measured(entries []*raftpb.Entry) bool {
	return n.w.all.cfg.Appended != nil && n.state == raft.StateFollower && len(entries) > 0 &&
		entries[0].GetType() == raftpb.EntryNormal && len(entries[0].GetData()) > 0 && slices.Contains(n.members.Conf.GetVoters(), uint64(n.peer))
}

// append passes a MsgStorageAppend to the log writer. If the message only advances the commit index and no append is
// pending, it is acknowledged immediately, and the commit index becomes durable with the next entries. It must not be
// any later, or a peer could forget that a membership change is committed and be elected by the old members.
func (w *worker) append(n *Node, m *raftpb.Message) {
	r := &appendRequest{n: n, update: raftlog.Update{Copyset: n.id, Entries: m.GetEntries()}}
	voted := false
	if m.Term != nil && (m.GetTerm() != 0 || m.GetVote() != 0 || m.GetCommit() != 0) {
		voted = m.GetVote() != n.hard.GetVote() || m.GetTerm() != n.hard.GetTerm()
		n.hard = &raftpb.HardState{Term: m.Term, Vote: m.Vote, Commit: m.Commit}
	}
	r.update.HardState = n.hard
	for _, resp := range m.GetResponses() {
		if resp.GetTo() == uint64(n.peer) {
			r.local = append(r.local, resp)
		} else if to := n.locate(resp); to != 0 {
			r.remote = append(r.remote, outgoing{to, Message{Copyset: n.id, Raft: resp, Stamp: n.stampFor(resp)}})
		}
	}
	if m.GetSnapshot() != nil {
		n.installing = true
		at := m.GetSnapshot().GetMetadata()
		r.update.Reset = &raftlog.ResetPoint{Index: at.GetIndex(), Term: at.GetTerm()}
		n.replica.Install(n.image)
		n.end = position{LogTerm: at.GetTerm(), Last: at.GetIndex()}
	}
	if all := m.GetEntries(); len(all) > 0 {
		n.end = position{LogTerm: all[len(all)-1].GetTerm(), Last: all[len(all)-1].GetIndex()}
	}
	switch {
	case n.installing:
		n.appending.Add(1)
		n.held = append(n.held, r)
	case len(r.update.Entries) == 0 && !voted && n.appending.Load() == 0:
		for _, resp := range r.local {
			w.post(event{n: n, kind: evLocal, msg: resp})
		}
		for _, o := range r.remote {
			w.queue(o.to, o.m)
		}
	default:
		if n.measured(r.update.Entries) {
			r.began, r.bytes = w.now, Payload(r.update.Entries)
		}
		n.appending.Add(1)
		n.replica.Append(r.update, r)
	}
}
