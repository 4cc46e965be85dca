package raftnode

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/lease"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/quiesce"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftsnap"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// eventKind says which fields an event has.
type eventKind uint8

const (
	evMessage     eventKind = iota // from another chunkserver
	evLocal                        // a response of the log writer or the applier
	evPropose                      // prop
	evConf                         // a configuration change was applied: conf, members
	evUnreachable                  // messages to the chunkserver from were lost
	evWake                         // a read came to a quiet group
	evRouse                        // the process of chunkserver from began another incarnation, or is lost
	evSnapStatus                   // the image to peer was sent, or not (err)
	evChange                       // change, reply
	evTransfer                     // peer, reply
	evYield                        // reply
	evAttach                       // the group is new here
	evDetach                       // reply: the worker is done with it
	evImage                        // an image came in: image
	evInstalled                    // the applier installed an image: members
	evFail                         // err: the group stops
	evBlocked                      // err: an entry can not be applied
	evTrust                        // the directory is the newest one
)

// event is an order or a message for a worker.
type event struct {
	n       *Node
	kind    eventKind
	msg     *raftpb.Message
	stamp   lease.Stamp
	quiet   quiesce.Incarnation
	from    layout.ChunkserverID
	peer    layout.PeerID
	prop    *Proposal
	conf    *raftpb.ConfChangeV2
	members *copyset.Members
	change  *copyset.Change
	image   *raftsnap.Arrival
	err     error
	reply   chan error
}
