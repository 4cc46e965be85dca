package placement

import (
	"testing"
	"time"
)

// TestAdvancement reports on a copy once a second for three minutes, and checks whether it has stalled by then.
func TestAdvancement(t *testing.T) {
	for name, x := range map[string]struct {
		at      func(second uint64, s *CopysetState)
		stalled bool
	}{
		"nothing is sent": {func(uint64, *CopysetState) {}, true},
		"slow": {func(n uint64, s *CopysetState) {
			s.Leader.SnapshotPeer = 2
			s.Leader.SnapshotDone = n / 50
		}, false},
		"starts over": {func(n uint64, s *CopysetState) {
			s.Leader.SnapshotPeer = 2
			s.Leader.SnapshotDone = n % 10
		}, true},
		"restarts once": {func(n uint64, s *CopysetState) {
			s.Leader.SnapshotPeer = 2
			s.Leader.SnapshotDone = n % 100
		}, false},
		"resumes often": {func(n uint64, s *CopysetState) {
			s.Leader.SnapshotPeer = 2
			s.Leader.SnapshotDone = n % 10
			s.Leader.SnapshotTotal = 1000 - n/10*8
		}, false},
		"resumes in vain": {func(n uint64, s *CopysetState) {
			s.Leader.SnapshotPeer = 2
			s.Leader.SnapshotDone = n % 10
			s.Leader.SnapshotTotal = 1000 + n/10
		}, true},
		"a longer log after a second raft snapshot": {func(n uint64, s *CopysetState) {
			s.Leader.Members[1].Match = 990
			if n > 20 {
				s.Leader.Commit = 5000
				s.Leader.Members[1].Match = 1000 + n
			} else if n > 10 {
				s.Leader.SnapshotPeer = 2
				s.Leader.SnapshotDone = n
			}
		}, false},
		"another peer's": {func(n uint64, s *CopysetState) {
			s.Leader.SnapshotPeer = 9
			s.Leader.SnapshotDone = n
		}, true},
		"queued": {func(_ uint64, s *CopysetState) { s.Leader.SnapshotQueued = true }, false},
		"queued again": {func(_ uint64, s *CopysetState) {
			s.Leader.SnapshotQueued = true
			s.Leader.SnapshotError = "refused"
		}, true},
		"catches up": {func(n uint64, s *CopysetState) { s.Leader.Members[1].Match = n }, false},
		"falls behind": {func(n uint64, s *CopysetState) {
			s.Leader.Members[1].Match = n
			s.Leader.Commit = 1000 + 2*n
		}, true},
		"no leader":      {func(_ uint64, s *CopysetState) { s.Leader = nil }, false},
		"new operations": {func(n uint64, s *CopysetState) { s.Record.Op.StartedUnixMs = int64(n / 50) }, false},
	} {
		var a Advancement
		var s *CopysetState
		for n := range uint64(180) {
			s = &CopysetState{
				Record: &Copyset{Op: &Operation{Kind: KindAdd, NewPeer: 2, NewChunkserver: 2}},
				Leader: &ReplicaReport{Peer: 1, Commit: 1000, Members: []Member{{ID: 1, Chunkserver: 1}, {ID: 2, Chunkserver: 2, Role: Learner}}},
			}
			x.at(n, s)
			a.Observe(s, time.Unix(int64(n), 0))
		}
		s.NoProgress = a.NoProgress(s.Record.Op)
		if s.Stalled() != x.stalled {
			t.Errorf("%s: no progress for %v", name, s.NoProgress)
		}
	}
}
