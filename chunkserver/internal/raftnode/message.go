package raftnode

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/lease"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/quiesce"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Message is one raft message between two chunkservers.
type Message struct {
	Copyset layout.CopysetID
	// Raft is shared and must not be changed; nil in a beat.
	Raft *raftpb.Message
	// Stamp carries the read lease; 0 for none.
	Stamp lease.Stamp
	// Quiet, in a message of copyset 0 that has no Raft, is a beat. In a heartbeat it asks the follower to go quiet,
	// and in the answer it says that the follower does; 0 for neither. See package quiesce.
	Quiet quiesce.Incarnation
}

// Network carries messages to other chunkservers. It may lose, delay, repeat and reorder them.
type Network interface {
	// Send queues messages and does not block. It keeps the slice's elements but not the slice.
	Send(to layout.ChunkserverID, msgs []Message)
}
