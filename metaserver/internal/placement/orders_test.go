package placement

import (
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestTransferOrder: a leader is told to hand over while the other peer works and has the log, not from when that was chosen.
func TestTransferOrder(t *testing.T) {
	for _, c := range []struct {
		what  string
		match uint64
		rep   *ReplicaReport
		want  bool
	}{
		{"it has the log", 1000, &ReplicaReport{Peer: 2}, true},
		{"it lacks a moment's entries", 1000 - leaderLag, &ReplicaReport{Peer: 2}, true},
		{"it was started again and lags", 999 - leaderLag, &ReplicaReport{Peer: 2}, false},
		{"its chunkserver is down", 1000, nil, false},
		{"its replica has failed", 1000, &ReplicaReport{Peer: 2, Error: "no"}, false},
	} {
		l := &ReplicaReport{Peer: 1, Commit: 1000, Members: []Member{{ID: 1, Chunkserver: 1, Role: Voter, Match: 1000}, {ID: 2, Chunkserver: 2, Role: Voter, Match: c.match}}}
		s := &CopysetState{Record: &Copyset{ID: 7}, Leader: l, LeaderOn: 1, Reports: map[layout.ChunkserverID]*ReplicaReport{1: l}}
		if c.rep != nil {
			s.Reports[2] = c.rep
		}
		out := Orders(nil, s, 1, 2)
		if got := len(out) == 1 && out[0].Action == ActionTransfer && out[0].Peer == 2; got != c.want || len(out) > 1 {
			t.Errorf("%s: orders %+v, want a transfer: %v", c.what, out, c.want)
		}
	}
}

// TestMisses: a chunkserver that is down is missed while a voter may not know that its peer has left.
func TestMisses(t *testing.T) {
	s := &CopysetState{
		Record: &Copyset{ConfVersion: 5, Peers: []Peer{{ID: 11, Chunkserver: 1}, {ID: 12, Chunkserver: 2}}, Removed: []Peer{{ID: 13, Chunkserver: 3}}},
		Reports: map[layout.ChunkserverID]*ReplicaReport{
			1: {Peer: 11, ConfVersion: 5, ConfKept: true}, 2: {Peer: 12, ConfVersion: 5},
		},
	}
	if !s.Misses(3) || s.Misses(4) {
		t.Error("a voter does not know the membership for good")
	}
	s.Reports[2].ConfKept = true
	if s.Misses(3) {
		t.Error("all voters know that the peer has left")
	}
	delete(s.Reports, 1)
	if !s.Misses(3) {
		t.Error("a voter does not work")
	}
}

// TestSupersedes: a replica is given up only if it is certain to have nothing that the members lack.
func TestSupersedes(t *testing.T) {
	type state struct {
		record          Copyset
		leader, replica ReplicaReport
	}
	for _, c := range []struct {
		name   string
		change func(*state)
		want   bool
	}{
		{"a former peer", func(*state) {}, true},
		{"an empty replica after a salvage", func(s *state) { s.leader.Salvage, s.replica.Commit = 2, 0 }, true},
		{"a member", func(s *state) { s.replica.Peer = 1 }, false},
		{"a new peer", func(s *state) { s.record.Op = &Operation{NewPeer: 9} }, false},
		{"a later membership", func(s *state) { s.replica.ConfVersion = 6 }, false},
		{"a later term", func(s *state) { s.replica.Term = 4 }, false},
		{"a longer log", func(s *state) { s.replica.Commit = 51 }, false},
		{"the history before a salvage", func(s *state) { s.leader.Salvage = 2 }, false},
		{"a salvage in progress", func(s *state) { s.leader.Closed = true }, false},
		{"an unreadable replica", func(s *state) { s.replica.Error = "damaged" }, false},
		{"an outdated record", func(s *state) { s.record.ConfVersion = 4 }, false},
	} {
		s := state{
			record:  Copyset{Founded: true, ConfVersion: 5, Peers: []Peer{{ID: 1, Chunkserver: 1}}},
			leader:  ReplicaReport{Peer: 1, Term: 3, Commit: 50, ConfVersion: 5},
			replica: ReplicaReport{Peer: 9, Term: 3, Commit: 40, ConfVersion: 5},
		}
		c.change(&s)
		if got := s.record.Supersedes(&s.leader, &s.replica); got != c.want {
			t.Errorf("%s: %v", c.name, got)
		}
		if s.record.Supersedes(nil, &s.replica) {
			t.Errorf("%s: superseded without a leader", c.name)
		}
	}
}
