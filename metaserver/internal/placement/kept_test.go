package placement

import (
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// keptWorld returns a copyset that lacks a replica, and whose former peer 3 is still on the emptiest disk.
func keptWorld(t *testing.T) (*Cluster, *CopysetState) {
	w := newWorld()
	for _, line := range []string{
		"server 1 zone=a", "server 2 zone=b", "server 3 zone=c", "server 4 zone=c used=500", "pool 3",
		"copyset 1 conf=7 peers=1@1,2@2 removed=3@3 bytes=10", "healthy 1", "report 1 on=3 peer=3",
	} {
		w.line(t, strings.Fields(line))
	}
	w.c.Limits.PerServer = 2
	return w.c, w.c.Copysets[0]
}

// TestKeptReplicaStopsNoRebuild: a new peer avoids a disk that cannot delete its former replica.
func TestKeptReplicaStopsNoRebuild(t *testing.T) {
	for cause, want := range map[string]layout.ChunkserverID{"": 3, "cannot read a block": 4} {
		c, s := keptWorld(t)
		s.Reports[3].RemovalError = cause
		if got := PlanReplacements(c).Decisions; len(got) != 1 || got[0].NewChunkserver != want {
			t.Errorf("with the cause %q: %+v", cause, got)
		}
		if kept := s.KeptReplicas(); (len(kept) == 1) != (cause != "") {
			t.Errorf("with the cause %q, these are kept: %+v", cause, kept)
		}
	}
}

// TestRemovalNamesVoters: only a salvage sends a removal without the membership, which skips the check.
func TestRemovalNamesVoters(t *testing.T) {
	_, s := keptWorld(t)
	if got := Orders(nil, s, 3, 0); len(got) != 1 || got[0].Action != ActionRemove || len(got[0].Peers) != 2 {
		t.Errorf("%+v", got)
	}
}

// TestCheckIsNoStall: an operation is not stalled while a voter reads its replica, but it is once that has failed.
func TestCheckIsNoStall(t *testing.T) {
	for _, checking := range []bool{true, false} {
		_, s := keptWorld(t)
		s.Record.Op = &Operation{Kind: KindAdd, NewPeer: 9, NewChunkserver: 3}
		s.Reports[3].RemovalChecking = checking

		var a Advancement
		for i := range 100 {
			a.Observe(s, time.Unix(int64(i), 0))
		}
		if got := a.NoProgress(s.Record.Op); (got < stallMax) != checking {
			t.Errorf("checking: %v: no progress for %v", checking, got)
		}
	}
}

// TestLaggingVoterIsKept: the voter that a raft snapshot must not overwrite is named.
func TestLaggingVoterIsKept(t *testing.T) {
	_, s := keptWorld(t)
	s.Leader.SnapshotError = "cannot read a block"
	s.Leader.Unreadable = true
	s.Leader.Members[1].NeedsSnapshot = true
	if kept := s.KeptReplicas(); len(kept) != 1 || kept[0].Peer.ID != 2 || !kept[0].Lagging {
		t.Errorf("%+v", kept)
	}
}
