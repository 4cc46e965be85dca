package placement

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// lagging is two copysets whose leaders are on chunkserver 1. Their voters on chunkserver 2 have 100 of 1000 entries.
type lagging struct {
	*Cluster
	links Links
	now   time.Time
}

func newLagging() *lagging {
	x := &lagging{Cluster: &Cluster{}, now: time.Unix(0, 0)}
	for id := range layout.CopysetID(2) {
		leader := &ReplicaReport{Peer: 1, Commit: 1000, Applied: 1000, Members: []Member{{ID: 1, Chunkserver: 1}, {ID: 2, Chunkserver: 2, Match: 100}}}
		x.Copysets = append(x.Copysets, &CopysetState{
			Record: &Copyset{ID: id, Peers: []Peer{{ID: 1, Chunkserver: 1}, {ID: 2, Chunkserver: 2}}}, Bytes: 1 << 30,
			Leader: leader, LeaderOn: 1, Reports: map[layout.ChunkserverID]*ReplicaReport{1: leader, 2: {Peer: 2, Applied: 100}},
		})
	}
	return x
}

// second lets a second pass, in which some chunkservers send a heartbeat.
func (x *lagging) second(heard ...layout.ChunkserverID) {
	x.now = x.now.Add(time.Second)
	for _, id := range heard {
		x.links.Report(Daemon{Chunkserver: id}, LinkReport{}, x.now)
	}
	x.links.sample(x.Cluster)
	all := x.links.CatchUps(x.Cluster, x.now)
	for _, s := range x.Copysets {
		s.CatchUps = all[s.Record.ID]
	}
}

func TestCatchUp(t *testing.T) {
	send := func(n uint64, s *CopysetState) {
		s.Leader.SnapshotPeer = 2
		s.Leader.SnapshotTotal = 1000
		s.Leader.SnapshotDone = n
	}
	for name, c := range map[string]struct {
		at                 func(second uint64, s, other *CopysetState)
		left               uint64
		estimated, stalled bool
	}{
		"from the log": {at: func(n uint64, s, _ *CopysetState) {
			s.Leader.Members[1].Match = 100 + n
			s.Leader.Members[1].LogBytes = 500
			s.Reports[2].UnappliedBytes = 50
		}, left: 550},
		"from a log of unknown size": {at: func(n uint64, s, _ *CopysetState) {
			s.Reports[2].Applied = 100 + n
		}, left: 800 * layout.BlockSize, estimated: true},
		"has the log, and applies it": {at: func(n uint64, s, _ *CopysetState) {
			s.Leader.Members[1].Match = 1000
			s.Reports[2].Applied = 100 + n
			s.Reports[2].UnappliedBytes = 70
		}, left: 70},
		"gets nothing": {at: func(_ uint64, s, _ *CopysetState) { s.Leader.Members[1].LogBytes = 500 }, left: 500, stalled: true},
		"waits for its disk": {at: func(n uint64, s, other *CopysetState) {
			s.Leader.Members[1].LogBytes = 500
			other.Reports[2].Applied = 100 + n
		}, left: 500},
		"from a raft snapshot": {at: func(n uint64, s, _ *CopysetState) { send(n, s) }, left: 900},
		"starts over":          {at: func(n uint64, s, _ *CopysetState) { send(n%5, s) }, left: 1000, stalled: true},
		"waits for a sender": {at: func(n uint64, s, other *CopysetState) {
			s.Leader.Members[1].NeedsSnapshot = true
			send(n, other)
		}, left: 1 << 30, estimated: true},
		"is refused": {at: func(n uint64, s, other *CopysetState) {
			s.Leader.Members[1].NeedsSnapshot = true
			s.Leader.SnapshotError = "refused"
			send(n, other)
			other.Leader.SnapshotPeer = 3
		}, left: 1 << 30, estimated: true, stalled: true},
		"is refused while its disk receives another": {at: func(n uint64, s, other *CopysetState) {
			s.Leader.Members[1].NeedsSnapshot = true
			s.Leader.SnapshotError = "refused"
			send(n, other)
		}, left: 1 << 30, estimated: true},
	} {
		x := newLagging()
		s := x.Copysets[0]
		for n := range uint64(101) {
			c.at(n, s, x.Copysets[1])
			x.second(1, 2)
		}
		u, ok := s.CatchUp(2)
		if !ok || u.Left != c.left || u.Estimated != c.estimated || u.Stalled() != c.stalled || s.Near(2) {
			t.Errorf("%s: %+v", name, u)
		}
	}
}

// TestCatchUpNeedsReports: silence neither stalls a catch-up nor ends it.
func TestCatchUpNeedsReports(t *testing.T) {
	x := newLagging()
	s := x.Copysets[0]
	check := func(when string, want bool) {
		t.Helper()
		if u, ok := s.CatchUp(2); ok != want || u.Stalled() {
			t.Errorf("%s: %v, %+v", when, ok, u)
		}
	}
	for range 10 {
		x.second(1)
	}
	check("the follower is silent", false)

	x.second(1, 2)
	for range 100 {
		x.second(2)
	}
	check("the leader is silent", true)

	leader := s.Leader
	s.Leader = nil
	x.second(2)
	check("there is no leader", true)

	s.Leader = leader
	leader.Term++
	leader.Members[1].Match = 1000
	x.second(1, 2)
	check("it has not applied the new leader's entries", true)

	s.Reports[2].Applied = 1000
	x.second(1, 2)
	check("it has applied them", false)
}
