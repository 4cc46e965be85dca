package sim

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/diskspace"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// unevenMargin is the margin of uneven disks, in bytes. As in production, it exceeds the writes in flight.
	unevenMargin = 768 << 10
	// steadyTailEntries and steadyTailBytes are the log's tail in runs without faults. A follower that lags by more needs
	// a raft snapshot, for which a nearly full disk has no space.
	steadyTailEntries, steadyTailBytes = 256, 2 * unevenMargin
	// unevenRounds is how often the disks are filled. unevenMax is the longest time for that with faults, and steadyMax
	// the limit without: beside overwrites, the last writes of a round wait for one checkpoint each.
	unevenRounds = 3
	unevenMax    = 40 * time.Second
	steadyMax    = 2 * time.Minute
	// catchUpMax is the limit for all replicas to recover after the last deletion.
	catchUpMax = 90 * time.Second
)

// fillUneven fills disks of uneven sizes several times, and checks:
//
//   - While all chunkservers are up and connected (Options.Steady), no replica is ever out of space, and writes succeed
//     again after each deletion. The overwrites, compare and writes and discards of another volume continue meanwhile,
//     and its growth succeeds or fails in time (cluster.Bystander).
//   - After the faults and the last deletion, every replica catches up. The only help is the replacement of a replica
//     that reports that it is out of space. The other volume then has the data of its last overwrites.
func (s *simulation) fillUneven() {
	limit := unevenMax
	if s.opts.Steady {
		limit = steadyMax
		s.Net.Ordered = true                                                        // after a rejected append, a follower lags for a heartbeat, in which these disks can fill
		s.Net.Take = func(from, _ layout.ChunkserverID, m multiraft.Message) bool { // the smallest disk only follows
			return int(from) == len(s.Plan.Sizes) && m.Raft.GetType() == raftpb.MsgPreVote
		}
		s.Spawn(nil, "watch", s.watchReplicas)
	} else {
		s.Spawn(nil, "outages", s.nemesis.Outages)
	}
	bystander := cluster.StartBystander(s.Cluster, s.opts.Steady)
	f := cluster.StartFiller(s.Cluster)
	// The disks can be full so briefly that the bystander misses it. Then the run continues with more rounds.
	missed := func() bool { return s.opts.Steady && bystander.WhileFull == 0 }
	s.Until(s.Now+limit, func() bool { return f.Rounds >= unevenRounds && !missed() })
	if s.opts.Steady && f.Rounds < unevenRounds {
		s.Find("the disks were filled only %d times", f.Rounds)
	}
	if missed() {
		s.Find("nothing was overwritten on a full disk")
	}
	s.nemesis.Heal()
	if !s.Until(s.Now+catchUpMax, f.Done) {
		s.Find("replicas have not recovered within %v after the last fault", catchUpMax)
	}
	if !s.Until(s.Now+diskspace.WaitMax, bystander.Done) {
		s.Find("the bystander still waits, although all replicas have recovered")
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
