package raftnode

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Report is an immutable copy of a node's state, as last published by its worker.
type Report struct {
	Leading      bool
	Leader       layout.PeerID
	Term, Commit uint64
	// Match is each peer's last log index as known to the leader. It is nil on other peers.
	Match map[layout.PeerID]uint64
	// Degraded is set if the leader knows of a voter that is unresponsive or waiting for a raft snapshot.
	Degraded bool
	// Lagging has a leader's learners for which writes would wait if they voted.
	Lagging []layout.PeerID
}

// Report returns the state of the node, up to reportTicks ticks old.
func (p *published) Report() *Report { return p.report.Load() }

func (w *worker) publishReport(n *Node) {
	r := &Report{Leading: n.state == raft.StateLeader, Leader: n.lead, Term: n.term, Commit: n.commit}
	if r.Leading {
		r.Match = map[layout.PeerID]uint64{}
		n.raw.WithProgress(func(id uint64, typ raft.ProgressType, pr progress) {
			p := layout.PeerID(id)
			r.Match[p] = pr.Match
			absent := p != n.peer && (pr.State == tracker.StateSnapshot || !n.reachable(p))
			r.Degraded = r.Degraded || typ == raft.ProgressTypePeer && absent
			if typ == raft.ProgressTypeLearner && !n.keepsUp(p) {
				r.Lagging = append(r.Lagging, p)
			}
		})
	}
	n.report.Store(r)
}
