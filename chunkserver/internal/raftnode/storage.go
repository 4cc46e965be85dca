package raftnode

import (
	"errors"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/storage/raftlog"
)

// storage implements raft.Storage on a node's log and raft snapshots. Only the worker uses it.
//
//	raft ── Entries, Term, … ──► raftlog.Group
//	     ── Snapshot ──────────► the prepared raft snapshot, or a request for one
type storage struct {
	*raftlog.Group
	n *Node
	// hard and conf are the state that the peer was recovered with.
	hard *raftpb.HardState
	conf *raftpb.ConfState
}

// InitialState returns the state that the peer was recovered with.
func (s *storage) InitialState() (*raftpb.HardState, *raftpb.ConfState, error) {
	return s.hard, s.conf, nil
}

// Entries reads entries from the log. An entry may be damaged, for example by a bad sector under its payload. If it is
// already applied here, it is treated as compacted, and the follower that needs it gets a raft snapshot. A damaged
// entry that has yet to be applied stops the group, unless only its payload is damaged (sideload.Summed) and no follower
// needs it.
func (s *storage) Entries(lo, hi, size uint64) ([]*raftpb.Entry, error) {
	if s.n.applying { // payloads are read one at a time, so that a restart does not load those of all groups
		return s.Heads(lo, hi, size)
	}
	if s.n.raw.BasicStatus().RaftState != raft.StateLeader { // before it campaigns, raft looks for membership changes
		return s.Heads(lo, hi, size)
	}

	if entries, ok, err := s.n.followerEntries(lo, hi, size); ok {
		return entries, err
	}

	entries, err := s.Group.Entries(lo, hi, size)
	if errors.As(err, new(*raftlog.CorruptError)) {
		entries, err = s.Group.Entries(lo, lo+1, size) // the damage may be in a later entry
	}
	if errors.As(err, new(*raftlog.CorruptError)) && lo <= s.n.replica.Applied() {
		s.n.Event("log entry is damaged; sending a raft snapshot instead", err)
		return nil, raft.ErrCompacted
	}
	return entries, err
}

// Snapshot returns the prepared raft snapshot, or tells raft to retry.
func (s *storage) Snapshot() (*raftpb.Snapshot, error) {
	at := s.n.images.Want()
	if at == nil {
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	return &raftpb.Snapshot{Metadata: at}, nil
}
