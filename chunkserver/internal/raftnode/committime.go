package raftnode

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// timedEntry is the entry whose commit a leader is timing. index is 0 if there is none.
type timedEntry struct {
	index    uint64
	appended time.Duration
}

// CommitTime returns how long the leader's last timed entry took to be committed, or 0 if there was none in this term.
// It is the latency of the fastest quorum of disks, which need not include the leader's.
func (p *published) CommitTime() time.Duration { return time.Duration(p.commitTime.Load()) }

// timeCommit times one of a leader's entries at a time. entries are the new ones.
func (n *Node) timeCommit(entries []*raftpb.Entry) {
	if n.timed.index != 0 && n.timed.index <= n.commit {
		n.commitTime.Store(int64(n.w.now - n.timed.appended))
		n.timed = timedEntry{}
	}
	if n.timed.index == 0 && len(entries) > 0 {
		n.timed = timedEntry{index: entries[0].GetIndex(), appended: n.w.now}
	}
}
