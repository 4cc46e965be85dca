package sim

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
)

// changes reports whether the bug is one of membership changes.
func (b Bug) changes() bool { return b == RemovedPeerVotes }

// arriving alters a message by the bug, before its chunkserver gets it.
func (b *bugHooks) arriving(p *cluster.Process, m *multiraft.Message) {
	t := m.Raft.GetType()
	if b.Bug == RemovedPeerVotes && (t == raftpb.MsgVote || t == raftpb.MsgPreVote) {
		ignoreTail(p, m)
	}
}

// ignoreTail makes a candidate's log look as long as that of a removed peer, if it lacks only entries that the peer does not
// know to be committed.
func ignoreTail(p *cluster.Process, m *multiraft.Message) {
	g := p.Host.Group(m.Copyset)
	log, ok := p.Log.Group(m.Copyset)
	if g == nil || !ok || g.Members().Has(g.Peer()) || m.Raft.GetIndex() < g.Applied() {
		return
	}
	term, err := log.Term(m.Raft.GetIndex())
	if err != nil || term != m.Raft.GetLogTerm() {
		return
	}

	last, _ := log.LastIndex() // the log has just been read
	term, _ = log.Term(last)
	m.Raft.Index, m.Raft.LogTerm = &last, &term
}
