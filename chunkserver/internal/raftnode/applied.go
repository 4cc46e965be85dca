package raftnode

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sideload"
)

// These methods implement apply.Node, through which the applier reports to the worker and to the waiters of proposals.

// Applied notifies raft that entries have been applied. Nothing waits for that after small writes: a leader's lease
// depends on the empty entry that starts its term. Only a backlog may have reached raft's limit on entries being applied.
func (n *Node) Applied(resp *raftpb.Message) {
	entries := resp.GetEntries()
	urgent := !smallWrites(entries) || Payload(entries) >= sideload.Min
	n.w.enqueue(event{n: n, kind: evLocal, msg: resp}, urgent)
}

// Changed reports an applied membership change and the resulting members.
func (n *Node) Changed(cc *raftpb.ConfChangeV2, m *copyset.Members) {
	n.images.Drop() // its configuration is now out of date for the receiver
	n.w.post(event{n: n, kind: evConf, conf: cc, members: m})
}

// Decided completes a proposal made by this peer.
func (n *Node) Decided(proposal uint64, out copyset.Outcome) {
	r := Reply{Status: Done, Outcome: out}
	if p := n.proposals.Take(proposal); p != nil && !n.delayReply(p, r) {
		n.proposals.Finish(p, r)
	}
}

// Stuck reports that an entry cannot be applied, temporarily or permanently. A leader then transfers its leadership.
func (n *Node) Stuck(err error, forGood bool) {
	kind := evBlocked
	if forGood {
		kind = evFail
	}
	n.w.post(event{n: n, kind: kind, err: err})
}

// Installed reports that a raft snapshot with the given members has been installed.
func (n *Node) Installed(m *copyset.Members) {
	n.w.post(event{n: n, kind: evInstalled, members: m})
}
