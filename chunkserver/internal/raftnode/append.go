package raftnode

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sideload"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
)

// appendRequest is the update of a MsgStorageAppend, with the responses to send once it is durable.
type appendRequest struct {
	n      *Node
	update raftlog.Update
	local  []*raftpb.Message
	// remote[i] goes to chunkserver to[i]. The arrays save allocations for the usual single response.
	remote    []Message
	to        []layout.ChunkserverID
	oneRemote [1]Message
	oneTo     [1]layout.ChunkserverID
	// unhurried is set if no host waits for the local responses.
	unhurried bool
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
	if r.update.MustSync || len(r.update.Entries) > 0 {
		n.syncedCommit.Store(r.update.HardState.GetCommit())
	}
	for i, to := range r.to {
		n.w.all.net.Send(to, r.remote[i:i+1])
	}
	for _, m := range r.local {
		n.w.enqueue(event{n: n, kind: evLocal, msg: m}, !r.unhurried)
	}
	n.appending.Add(-1)
	a := n.w.all
	if r.began != 0 {
		a.cfg.Appended(r.bytes, a.now()-r.began)
	}
}

// smallWrites reports whether there are entries, and all of them are small writes.
func smallWrites(entries []*raftpb.Entry) bool {
	return len(entries) > 0 && !slices.ContainsFunc(entries, func(e *raftpb.Entry) bool {
		return e.GetType() != raftpb.EntryNormal || len(e.GetData()) >= sideload.Min || !copyset.IsWrite(e.GetData())
	})
}

// measured reports whether an append is one for Config.Appended.
func (n *Node) measured(entries []*raftpb.Entry) bool {
	return n.w.all.cfg.Appended != nil && n.state == raft.StateFollower && len(entries) > 0 &&
		entries[len(entries)-1].GetIndex() > n.commit && // no host waits for a follower that catches up
		entries[0].GetType() == raftpb.EntryNormal && len(entries[0].GetData()) > 0 && slices.Contains(n.members.Conf.GetVoters(), uint64(n.peer))
}

// append passes a MsgStorageAppend to the log writer. If the message only advances the commit index and no append is
// pending, it is acknowledged immediately, and the commit index becomes durable with the next entries. It must not be
// any later, or a peer could forget that a membership change is committed and be elected by the old members.
func (w *worker) append(n *Node, m *raftpb.Message) {
	voted := false
	if m.Term != nil && (m.GetTerm() != 0 || m.GetVote() != 0 || m.GetCommit() != 0) {
		voted = m.GetVote() != n.hard.GetVote() || m.GetTerm() != n.hard.GetTerm()
		n.hard = &raftpb.HardState{Term: m.Term, Vote: m.Vote, Commit: m.Commit}
	}
	if voted && m.GetVote() != 0 && n.lead == 0 {
		n.ballot.vote(m.GetTerm(), w.now)
	}
	if len(m.GetEntries()) == 0 && m.GetSnapshot() == nil && !voted && !n.installing && n.appending.Load() == 0 {
		for _, resp := range m.GetResponses() {
			if resp.GetTo() == uint64(n.peer) {
				w.post(event{n: n, kind: evLocal, msg: resp})
			} else if to := n.locate(resp); to != 0 {
				w.queue(to, Message{Copyset: n.id, Raft: resp, Stamp: n.stampFor(resp)})
			}
		}
		return
	}
	r := n.newAppend(m)
	r.unhurried = n.state == raft.StateFollower && !voted && smallWrites(m.GetEntries())
	if m.GetSnapshot() != nil {
		n.installing = true
		at := m.GetSnapshot().GetMetadata()
		r.update.Reset = &raftlog.ResetPoint{Index: at.GetIndex(), Term: at.GetTerm()}
		n.replica.Install(n.image)
		n.end = position{LogTerm: at.GetTerm(), Last: at.GetIndex()}
		n.lastChange.Store(at.GetIndex())
	}
	if all := m.GetEntries(); len(all) > 0 {
		n.noteEntries(all)
	}
	n.appending.Add(1)
	if n.installing {
		r.unhurried = false
		n.held = append(n.held, r)
		return
	}
	if n.measured(r.update.Entries) {
		r.began, r.bytes = w.now, Payload(r.update.Entries)
	}
	n.replica.Append(r.update, r)
}

// storeCommit syncs the commit index without waiting for the next entries, which an idle copyset does not get. Peers
// that restart without knowing that a membership change is committed need a quorum of the old members.
func (n *Node) storeCommit() {
	r := &appendRequest{n: n, update: raftlog.Update{Copyset: n.id, HardState: n.hard, MustSync: true}}
	n.appending.Add(1)
	n.replica.Append(r.update, r)
}

// newAppend returns the request for a MsgStorageAppend, whose list of responses it reuses.
func (n *Node) newAppend(m *raftpb.Message) *appendRequest {
	r := &appendRequest{n: n, update: raftlog.Update{Copyset: n.id, Entries: m.GetEntries(), HardState: n.hard}}
	r.local = m.GetResponses()[:0]
	r.remote = r.oneRemote[:0]
	r.to = r.oneTo[:0]
	for _, resp := range m.GetResponses() {
		if resp.GetTo() == uint64(n.peer) {
			r.local = append(r.local, resp)
		} else if to := n.locate(resp); to != 0 {
			r.remote = append(r.remote, Message{Copyset: n.id, Raft: resp, Stamp: n.stampFor(resp)})
			r.to = append(r.to, to)
		}
	}
	return r
}
