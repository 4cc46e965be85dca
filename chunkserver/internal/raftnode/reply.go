package raftnode

import (
	"errors"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Status is the result of a proposal or read.
type Status uint8

// The statuses.
const (
	// Done: the state machine decided; see Reply.Outcome.
	Done Status = iota
	// NotLeader: another chunkserver is the leader. Nothing was proposed.
	NotLeader
	// NotReady: retry. This leader has no lease or has not applied an entry of its term, or it lost leadership and the
	// proposal's outcome is unknown.
	NotReady
	// Behind: the request's fence or access generation is newer than the copyset's and has to be raised first.
	Behind
	// Busy: a limit is reached, or leadership is being transferred. Nothing was proposed.
	Busy
	// NoSpace: the disk is full.
	NoSpace
	// Damaged: Reply.Err is a *blockstore.ChecksumError.
	Damaged
	// Failed: the group or its disk failed; Reply.Err has the reason.
	Failed
	// Invalid: the request is out of range.
	Invalid
)

// Reply is the response to a proposal or read.
type Reply struct {
	Status  Status
	Outcome copyset.Outcome
	// Leader is the leader's chunkserver if Status is NotLeader, or 0 if unknown.
	Leader layout.ChunkserverID
	Err    error
}

// Errors returned by a node's methods.
var (
	// ErrRemoved means that the peer was removed from this chunkserver. Its id is never reused.
	ErrRemoved = errors.New("raftnode: the peer was removed")
	// ErrStopped means that the process is stopping.
	ErrStopped = sched.ErrStopped
	// ErrNotLeader means that the operation requires the leader.
	ErrNotLeader = errors.New("raftnode: not the leader")
)
