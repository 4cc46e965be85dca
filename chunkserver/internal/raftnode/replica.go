package raftnode

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/groupcommit"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftsnap"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
)

// Replica is the log and the data behind a node. The worker calls its methods, which must not block.
type Replica interface {
	// Append writes to the copyset's log, and tells done when that is durable. The updates keep their order.
	Append(u raftlog.Update, done groupcommit.Completion)
	// Apply applies the entries of a MsgStorageApply, in their order. Node.Applied gets the answers.
	Apply(m *raftpb.Message)
	// Install puts a received image in the place of the data. Node.Installed is called at the end.
	Install(image *raftsnap.Arrival)
	// Applied returns the index of the last applied entry.
	Applied() uint64
	// Blocked tells whether an entry can not be applied at the moment, or a repaired block is newer than the others.
	Blocked() bool
}
