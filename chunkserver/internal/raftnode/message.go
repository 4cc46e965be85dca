package raftnode

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/diskspace"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/lease"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/quiesce"
	"github.com/ashlar-storage/ashlar/internal/base/payload"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Message is one raft message between two chunkservers.
type Message struct {
	Copyset layout.CopysetID
	// Raft is shared and must not be modified. It is nil in a beat.
	Raft *raftpb.Message
	// Stamp carries the read lease; 0 for none.
	Stamp lease.Stamp
	// Quiet makes a message for copyset 0 without Raft a beat. In a heartbeat it asks the follower to quiesce, and in
	// the response it means that the follower agrees. It is 0 otherwise. See package quiesce.
	Quiet quiesce.Incarnation
	// NeededFrom, in a MsgApp or heartbeat, is the first entry that another member may lack (needed.go).
	NeededFrom uint64
	// Space, in a beat, is what the receiver may write to the sender's disk.
	Space diskspace.Report
	// ImageBytes, in a MsgSnap, is the space that the raft snapshot needs, or 0 if it is unknown.
	ImageBytes int64
	// Overtakes, in an outgoing message, lets it pass the entries that were sent before it.
	Overtakes bool
	// Urgent, in an outgoing message without entries, says that a read waits for it.
	Urgent bool
	// Lent, in an outgoing message, has references to the buffers of its entries. The network may release them once,
	// when it no longer reads the entries. It need not, for example if it drops the message.
	Lent []*payload.Buffer
	// Buffer, in an incoming message, is nil or a reference to a buffer that holds only this message's entries. The
	// receiving node takes it over.
	Buffer *payload.Buffer
}

// Network carries messages to other chunkservers. It may drop, delay, duplicate and reorder them.
type Network interface {
	// Send queues messages without blocking. It retains the slice's elements, but not the slice, which it may modify.
	Send(to layout.ChunkserverID, msgs []Message)
}
