package sim

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// unevenMargin is the margin of uneven disks, in bytes. As in production, it exceeds the writes in flight.
	unevenMargin = 768 << 10
	// steadyTailEntries is the log's tail in runs without faults; its size is unevenMargin. A follower that lags by more
	// needs a raft snapshot, for which a nearly full disk has no space.
	steadyTailEntries = 256
	// unevenRounds is how often the disks are filled, and unevenMax the time limit for that.
	unevenRounds = 3
	unevenMax    = 40 * time.Second
	// catchUpMax is the limit for all replicas to recover after the last deletion.
	catchUpMax = 90 * time.Second
)

// fillUneven fills disks of uneven sizes several times, and checks:
//
//   - While all chunkservers are up and connected (Options.Steady), no replica is ever out of space, and writes succeed
//     again after each deletion.
//   - After the faults and the last deletion, every replica catches up. The only help is the replacement of a replica
//     that reports that it is out of space.
func (s *simulation) fillUneven() {
	f := cluster.StartFiller(s.Cluster)
	if s.opts.Steady {
		s.Net.Ordered = true                                                        // after a rejected append, a follower lags for a heartbeat, in which these disks can fill
		s.Net.Take = func(from, _ layout.ChunkserverID, m multiraft.Message) bool { // the smallest disk only follows
			return int(from) == len(s.Plan.Sizes) && m.Raft.GetType() == raftpb.MsgPreVote
		}
		s.Spawn(nil, "watch", s.watchReplicas)
	} else {
		s.Spawn(nil, "outages", s.nemesis.Outages)
	}
	if !s.Until(s.Now+unevenMax, func() bool { return f.Rounds >= unevenRounds }) && s.opts.Steady {
		s.Find("the disks were filled only %d times", f.Rounds)
	}
	s.nemesis.Heal()
	if !s.Until(s.Now+catchUpMax, f.Done) {
		s.Find("replicas have not recovered within %v after the last fault", catchUpMax)
	}
}

// watchReplicas reports any error of a replica as a violation.
func (s *simulation) watchReplicas() {
	for {
		s.Sleep(cluster.Latency * 10)
		for _, n := range s.Nodes {
			for _, r := range n.Process.Host.Reports() {
				if r.Err != nil {
					s.Find("chunkserver %d: copyset %d: %v", n.ID, r.Copyset, r.Err)
				}
			}
		}
	}
}
