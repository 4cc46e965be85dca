package placement

import (
	"fmt"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// maintained returns n zones with a disk each, and one copyset on the first of them. Chunkserver 1 is in maintenance.
func maintained(n, replicas, leader int) *Cluster {
	c := &Cluster{
		Servers: map[layout.ChunkserverID]*Server{}, Pools: map[string]Pool{"p": {Replicas: replicas}},
		Limits: Limits{PerServer: 2, RecoverAfter: time.Minute},
	}
	s := &CopysetState{Record: &Copyset{ID: 1, Pool: "p", Founded: true}, Reports: map[layout.ChunkserverID]*ReplicaReport{}, Bytes: 1 << 30}
	var members []Member
	for i := 1; i <= n; i++ {
		id := layout.ChunkserverID(i)
		peer := layout.PeerID(i)
		c.Servers[id] = &Server{ID: id, Pool: "p", Zone: fmt.Sprint(i), Up: true, Capacity: 100 << 30, Maintenance: i == 1, Expected: i == 1}
		if i <= replicas {
			s.Record.Peers = append(s.Record.Peers, Peer{ID: peer, Chunkserver: id, Seen: true})
			s.Reports[id] = &ReplicaReport{Peer: peer, ConfKept: true}
			members = append(members, Member{ID: peer, Chunkserver: id})
		}
	}
	s.LeaderOn = layout.ChunkserverID(leader)
	c.Copysets = []*CopysetState{s}
	s.Leader = s.Reports[s.LeaderOn]
	s.Leader.Members = members
	return c
}

func takeDown(c *Cluster, id layout.ChunkserverID, d time.Duration) {
	c.Servers[id].Up = false
	c.Servers[id].Down = d
	delete(c.Copysets[0].Reports, id)
}

func TestMaintenanceReplacements(t *testing.T) {
	elsewhere := func(c *Cluster) { // the chunkserver in maintenance is the first without a replica
		c.Servers[1].Maintenance = false
		c.Servers[1].Expected = false
		c.Servers[4].Maintenance = true
		c.Servers[4].Expected = true
	}
	for name, tc := range map[string]struct {
		c      *Cluster
		change func(*Cluster)
		want   string
	}{
		"down":                       {maintained(4, 3, 2), func(c *Cluster) { takeDown(c, 1, time.Hour) }, "[waiting] "},
		"expired":                    {maintained(4, 3, 2), func(c *Cluster) { takeDown(c, 1, time.Hour); c.Servers[1].Expected = false }, "[unblocked] 1 to 4"},
		"its disk fails":             {maintained(4, 3, 2), func(c *Cluster) { c.Servers[1].DiskError = "EIO" }, "[unblocked] 1 to 4"},
		"its disk was replaced":      {maintained(4, 3, 2), func(c *Cluster) { takeDown(c, 1, time.Second); c.Servers[1].Successor = 9 }, "[unblocked] 1 to 4"},
		"another is down briefly":    {maintained(7, 5, 3), func(c *Cluster) { takeDown(c, 1, time.Hour); takeDown(c, 2, time.Second) }, "[waiting waiting] "},
		"another is lost":            {maintained(7, 5, 3), func(c *Cluster) { takeDown(c, 1, time.Hour); takeDown(c, 2, time.Hour) }, "[unblocked unblocked] 1 to 6"},
		"a drain waits for it":       {maintained(4, 3, 2), func(c *Cluster) { elsewhere(c); c.Servers[3].Draining = true }, "[in-maintenance] "},
		"a drain avoids it":          {maintained(5, 3, 2), func(c *Cluster) { elsewhere(c); c.Servers[3].Draining = true }, "[unblocked] 3 to 5"},
		"a rebuild avoids it":        {maintained(5, 3, 2), func(c *Cluster) { elsewhere(c); takeDown(c, 3, time.Hour) }, "[unblocked] 3 to 5"},
		"a rebuild has no other":     {maintained(4, 3, 2), func(c *Cluster) { elsewhere(c); takeDown(c, 3, time.Hour) }, "[unblocked] 3 to 4"},
		"a higher count waits":       {maintained(4, 3, 2), func(c *Cluster) { elsewhere(c); c.Pools["p"] = Pool{Replicas: 4} }, "[in-maintenance] "},
		"a failed disk has no other": {maintained(4, 3, 2), func(c *Cluster) { elsewhere(c); c.Servers[3].DiskError = "EIO" }, "[unblocked] 3 to 4"},
	} {
		tc.change(tc.c)
		var blockers []Blocker
		for _, v := range Violations(tc.c) {
			blockers = append(blockers, v.Blocker)
		}
		got := fmt.Sprintf("%v ", blockers)
		for _, d := range PlanReplacements(tc.c).Decisions {
			got += fmt.Sprint(uint64(d.OldPeer), " to ", uint64(d.NewChunkserver))
		}
		if got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}

// TestDrainDuringMove: while a replica moves from disk 2 to disk 4, disk 2 counts as the place for one other replica.
func TestDrainDuringMove(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*Cluster)
		want   string
	}{
		"the drain waits for the move": {func(*Cluster) {}, "[unblocked]"},
		"two disks are drained":        {func(c *Cluster) { c.Servers[3].Draining = true }, "[unblocked no-zone]"},
		"the source is drained too":    {func(c *Cluster) { c.Servers[2].Draining = true }, "[unblocked no-zone]"},
		"the source is in a used zone": {func(c *Cluster) { c.Servers[4].Zone = "2" }, "[no-zone]"},
		"the source is full":           {func(c *Cluster) { c.Servers[2].Used = 96 << 30 }, "[no-space]"},
	} {
		c := maintained(4, 3, 3)
		*c.Servers[1] = Server{ID: 1, Pool: "p", Zone: "1", Up: true, Capacity: 100 << 30, Draining: true}
		c.Copysets[0].Record.Op = &Operation{OldPeer: 2, OldChunkserver: 2, NewPeer: 4, NewChunkserver: 4}
		tc.change(c)
		var blockers []string
		for _, v := range Violations(c) {
			blockers = append(blockers, v.Blocker.String())
		}
		if got := fmt.Sprint(blockers); got != tc.want {
			t.Errorf("%s: got %s, want %s", name, got, tc.want)
		}
		if plan := PlanReplacements(c).Decisions; len(plan) > 0 {
			t.Errorf("%s: a second operation starts: %v", name, plan)
		}
	}
}

func TestMaintenanceLeaders(t *testing.T) {
	c := maintained(3, 3, 1)
	c.Servers[2].Slow = true
	if to := EvacuateLeaders(c)[1]; to != 3 {
		t.Errorf("the leader moves to peer %d, not to the healthy one", to)
	}
	c.Servers[3].Draining = true
	if EvacuateLeaders(c)[1] == 0 || !c.Copysets[0].HasSuccessor(c) {
		t.Error("the leader stays although a slow or draining disk could have it")
	}
	c = maintained(1, 1, 1)
	if len(EvacuateLeaders(c)) > 0 || c.Copysets[0].HasSuccessor(c) {
		t.Error("the only replica has a successor")
	}
	c = maintained(3, 3, 2)
	c.Servers[2].Draining, c.Servers[3].Slow = true, true
	if m, ok := BalanceLeaders(c, func(layout.CopysetID) bool { return false }); ok {
		t.Errorf("a leader moves to the chunkserver in maintenance: %v", m)
	}
}

// A disk that has failed and does not return from its remount is rebuilt long before one that is only down.
func TestFailedDiskThatStaysDown(t *testing.T) {
	for _, tc := range []struct {
		diskError string
		down      time.Duration
		rebuilt   bool
	}{{"EIO", 10 * time.Second, false}, {"EIO", 2 * time.Minute, true}, {"", 2 * time.Minute, false}} {
		c := maintained(4, 3, 2)
		c.Limits.RecoverAfter = 10 * time.Minute
		takeDown(c, 1, tc.down)
		c.Servers[1].Expected = false
		c.Servers[1].DiskError = tc.diskError
		if got := len(PlanReplacements(c).Decisions) > 0; got != tc.rebuilt {
			t.Errorf("%+v: rebuilt is %v", tc, got)
		}
	}
}

// TestFullDestinationIsStuck: only a copy that is not a rebuild is stuck because its destination is above JobShare.
func TestFullDestinationIsStuck(t *testing.T) {
	for _, tc := range []struct {
		kind       string
		oldIsUp    bool
		used, owed uint64
		want       bool
	}{
		{KindRecover, false, 99, 0, false},
		{KindDrain, false, 99, 0, false},
		{KindDrain, true, 94, 0, false},
		{KindDrain, true, 90, 5, true},
	} {
		c := maintained(4, 3, 3)
		*c.Servers[1] = Server{ID: 1, Pool: "p", Zone: "1", Up: tc.oldIsUp}
		c.Servers[4].Used, c.Servers[4].Owed = tc.used<<30, tc.owed<<30
		c.Copysets[0].Record.Op = &Operation{Kind: tc.kind, OldPeer: 1, OldChunkserver: 1, NewPeer: 4, NewChunkserver: 4}
		if got := Stuck(c, c.Copysets[0]); got != tc.want {
			t.Errorf("%+v: got %v", tc, got)
		}
	}
}
