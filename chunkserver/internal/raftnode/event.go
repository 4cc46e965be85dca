package raftnode

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/lease"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/quiesce"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftsnap"
	"github.com/ashlar-storage/ashlar/internal/base/payload"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// eventKind determines which fields of an event are set.
type eventKind uint8

const (
	evMessage     eventKind = iota // from another chunkserver
	evLocal                        // a response of the log writer or the applier
	evPropose                      // prop
	evConf                         // a configuration change was applied: conf, members
	evUnreachable                  // messages to chunkserver from were lost
	evWake                         // a read arrived at a quiesced group
	evRouse                        // the process of chunkserver from has a new incarnation, or is lost
	evSnapOffer                    // a raft snapshot is ready to be sent
	evSnapStatus                   // the raft snapshot to peer was sent, or failed with err
	evChange                       // change, reply
	evTransfer                     // peer, reply
	evYield                        // reply
	evAttach                       // the group is new here
	evDetach                       // reply: the worker is done with it
	evImage                        // a raft snapshot arrived: image
	evInstalled                    // the applier installed a raft snapshot: members
	evFail                         // err: the group stops
	evBlocked                      // err: an entry cannot be applied
	evConfirmDir                   // a metaserver confirmed the directory
	evRead                         // entries for a follower may be read, or were: read
	evSalvage                      // salvage, term, reply
	evTakeOver                     // conf, reply
	evConfirm                      // conf, reply
)

// event is a command or a message for a worker.
type event struct {
	n          *Node
	kind       eventKind
	msg        *raftpb.Message
	buffer     *payload.Buffer // of the entries of an evMessage, or nil
	stamp      lease.Stamp
	quiet      quiesce.Incarnation
	from       layout.ChunkserverID
	peer       layout.PeerID
	prop       *Proposal
	conf       *raftpb.ConfChangeV2
	members    *copyset.Members
	change     *copyset.Change
	salvage    *copyset.Salvage
	term       uint64
	neededFrom uint64
	read       *logRead
	image      *raftsnap.Arrival
	err        error
	reply      chan error
}
