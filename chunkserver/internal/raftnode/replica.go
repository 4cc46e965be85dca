package raftnode

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/diskspace"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/groupcommit"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftsnap"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
)

// Replica is a node's log and data. The worker calls its methods, which must not block.
type Replica interface {
	// Append writes to the copyset's log and notifies done once the update is durable. Updates stay in order.
	Append(u raftlog.Update, done groupcommit.Completion)
	// Apply applies the entries of a MsgStorageApply in order. The responses go to Node.Applied.
	Apply(m *raftpb.Message)
	// Install replaces the data with a received raft snapshot, and then calls Node.Installed.
	Install(image *raftsnap.Arrival)
	// Applied returns the index of the last applied entry.
	Applied() uint64
	// Blocked reports whether an entry cannot currently be applied, or a repaired block is ahead of the applied index.
	Blocked() bool
	// SpaceForMissed says whether another chunkserver has space for missed entries; see diskspace.Shares.Missed.
	SpaceForMissed(cs layout.ChunkserverID) diskspace.Verdict
}
