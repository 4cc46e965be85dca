package raftnode

import (
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
)

// recoveredLog is a copyset's log after recovery, implemented by *raftlog.Group.
type recoveredLog interface {
	FirstIndex() (uint64, error)
	LastIndex() (uint64, error)
	Term(index uint64) (uint64, error)
	HardState() *raftpb.HardState
}

// Resume decides where a node resumes after a restart. Its log and its data are each intact, but may not match.
//
//	log    first ······ commit ······ last        data up to applied
//
//	applied is in the log, with the same term            resume
//	applied is past the log's end, or has another term   crash between a raft snapshot and the log reset: reset now
//	applied precedes the log, or commit is past its end  something is lost: the peer must not vote
//
// index and term describe the data. Resume returns the node's initial hard state. If reset is set, the log must first
// be reset to start after index. The error describes what was lost.
func Resume(log recoveredLog, index, term uint64) (hard *raftpb.HardState, reset bool, err error) {
	first, err1 := log.FirstIndex()
	last, err2 := log.LastIndex()
	if err := errors.Join(err1, err2); err != nil {
		return nil, false, err
	}
	if first-1 > index {
		return nil, false, fmt.Errorf("its log starts at %d, its data ends at %d", first, index)
	}
	was := log.HardState()
	reset = index > last
	if !reset {
		at, err := log.Term(index)
		if err != nil {
			return nil, false, err
		}
		reset = at != term
	}
	commit := max(was.GetCommit(), index)
	switch {
	case reset:
		commit = index
	case commit > last:
		return nil, false, fmt.Errorf("its log ends at %d, %d was committed", last, commit)
	}
	hard = &raftpb.HardState{Term: new(max(was.GetTerm(), term)), Vote: new(was.GetVote()), Commit: &commit}
	if hard.GetTerm() != was.GetTerm() {
		hard.Vote = new(uint64(0))
	}
	return hard, reset, nil
}
