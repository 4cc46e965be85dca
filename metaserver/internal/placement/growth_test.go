package placement

import (
	"math/rand/v2"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// growing returns a pool "p" on its way to three replicas, with a disk of 100 GiB in each of the zones, and 100
// copysets of the given size on the first disk.
func growing(bytes uint64, zones ...string) *Cluster {
	c := &Cluster{
		Servers: map[layout.ChunkserverID]*Server{}, Pools: map[string]Pool{"p": {Replicas: 1, Goal: 3}},
		Limits: Limits{PerServer: 2, Balance: true},
	}
	for n, zone := range zones {
		id := layout.ChunkserverID(n + 1)
		c.Servers[id] = &Server{ID: id, Pool: "p", Zone: zone, Up: true, Capacity: 100 << 30}
	}
	for n := range 100 {
		peer := layout.PeerID(n + 1)
		leader := &ReplicaReport{Peer: peer, Members: []Member{{ID: peer, Chunkserver: 1, Match: 1}}}
		c.Copysets = append(c.Copysets, &CopysetState{
			Record: &Copyset{ID: layout.CopysetID(n + 1), Pool: "p", Founded: true, Peers: []Peer{{ID: peer, Chunkserver: 1, Seen: true}}},
			Leader: leader, LeaderOn: 1, Reports: map[layout.ChunkserverID]*ReplicaReport{1: leader}, Bytes: bytes,
		})
		c.Servers[1].Used += bytes
	}
	return c
}

func TestGrow(t *testing.T) {
	const half = 512 << 20 // 50 GiB in all
	for name, tc := range map[string]struct {
		c      *Cluster
		change func(*Cluster)
		want   int
	}{
		"one zone":                 {growing(0, "a", "a", "a"), func(*Cluster) {}, 1},
		"two zones":                {growing(0, "a", "b", "b"), func(*Cluster) {}, 1},
		"three zones":              {growing(half, "a", "b", "c"), func(*Cluster) {}, 3},
		"not beyond the goal":      {growing(0, "a", "b", "c", "d", "e"), func(*Cluster) {}, 3},
		"four zones of five":       {growing(0, "a", "b", "c", "d"), func(c *Cluster) { c.Pools["p"] = Pool{Replicas: 1, Goal: 5} }, 3},
		"a zone is down":           {growing(0, "a", "b", "c"), func(c *Cluster) { c.Servers[2].Up = false }, 1},
		"a zone is being drained":  {growing(0, "a", "b", "c"), func(c *Cluster) { c.Servers[3].Draining = true }, 1},
		"a zone of another pool":   {growing(0, "a", "b", "c"), func(c *Cluster) { c.Servers[3].Pool = "q" }, 1},
		"a zone is too small":      {growing(half, "a", "b", "c"), func(c *Cluster) { c.Servers[3].Capacity = 52 << 30 }, 1},
		"a zone just suffices":     {growing(half, "a", "b", "c"), func(c *Cluster) { c.Servers[3].Capacity = 53 << 30 }, 3},
		"reserved space counts":    {growing(half, "a", "b", "c"), func(c *Cluster) { c.Copysets[0].Owed = 46 << 30 }, 1},
		"two small zones suffice":  {growing(half, "a", "b", "c", "d"), func(c *Cluster) { c.Servers[3].Capacity, c.Servers[4].Capacity = 40<<30, 40<<30 }, 3},
		"the first zone is full":   {growing(half, "a", "b", "c"), func(c *Cluster) { c.Servers[1].Capacity = 55 << 30 }, 3},
		"a size is only a guess":   {growing(0, "a", "b", "c"), func(c *Cluster) { c.Copysets[7].Estimated = true }, 1},
		"a move has left 2 voters": {growing(0, "a", "b"), func(c *Cluster) { addVoters(c.Copysets[0], 2) }, 1},
		"it has grown before":      {growing(0, "a", "b"), func(c *Cluster) { addVoters(c.Copysets[0], 2, 3) }, 3},
	} {
		tc.change(tc.c)
		if got := Grow(tc.c, "p"); got.Replicas != tc.want {
			t.Errorf("%s: %+v, want %d replicas", name, got, tc.want)
		}
	}
}

func addVoters(s *CopysetState, on ...layout.ChunkserverID) {
	for _, id := range on {
		s.Record.Peers = append(s.Record.Peers, Peer{ID: 1000 + layout.PeerID(id), Chunkserver: id, Seen: true})
	}
}

// destinations returns the zones to which the scheduler would give replicas now, with their numbers.
func destinations(c *Cluster) map[string]int {
	SetSpares(c)
	out := map[string]int{}
	for _, d := range PlanReplacements(c).Decisions {
		out[c.Servers[d.NewChunkserver].Zone]++
	}
	for _, set := range PlanCopysets(c, "p", CopysetTargets{PerServer: 100}, rand.New(rand.NewPCG(1, 2))) {
		out[c.Servers[set[0]].Zone]++
	}
	return out
}

// TestSingleReplicasStayInOneZone: with two machines, the loss of the second one must lose nothing.
func TestSingleReplicasStayInOneZone(t *testing.T) {
	for name, tc := range map[string]struct {
		c      *Cluster
		change func(*Cluster)
		want   string
	}{
		"a second machine": {growing(512<<20, "a", "b"), func(*Cluster) {}, ""},
		"a second disk":    {growing(512<<20, "a", "b", "a"), func(*Cluster) {}, "a"},
		"a disk is replaced": {growing(512<<20, "a", "b", "a"), func(c *Cluster) {
			c.Servers[1].Draining = true
			c.Servers[2].Capacity = 1 << 40
		}, "a"},
		"the machine is replaced": {growing(512<<20, "a", "b"), func(c *Cluster) { c.Servers[1].Draining = true }, "b"},
		"no copysets yet": {growing(0, "a", "b"), func(c *Cluster) {
			c.Copysets = nil
			c.Servers[2].Capacity = 1 << 40
		}, "b"},
		"one replica by choice": {growing(512<<20, "a", "b"), func(c *Cluster) { c.Pools["p"] = Pool{Replicas: 1, Explicit: true} }, "b"},
	} {
		tc.change(tc.c)
		if got := destinations(tc.c); len(got) != len(tc.want) || tc.want != "" && got[tc.want] == 0 {
			t.Errorf("%s: replicas go to %v, want only to %q", name, got, tc.want)
		}
	}
	c := growing(0, "a", "b")
	SetSpares(c)
	if UsableSpace(c)["p"].Capacity != 100<<30 {
		t.Errorf("usable space with a spare disk: %+v", UsableSpace(c))
	}
}

// TestSmallCopiesRunTogether: only a growing pool copies many copysets at a time, and only a bounded amount of data.
func TestSmallCopiesRunTogether(t *testing.T) {
	for _, tc := range []struct {
		bytes      uint64
		goal, want int
	}{{0, 3, smallCopiesMax}, {smallMax / 2, 3, 8}, {smallMax + 1, 3, 2}, {0, 0, 2}} {
		c := growing(tc.bytes, "a", "b", "c")
		c.Pools["p"] = Pool{Replicas: 3, Goal: tc.goal}
		decisions := PlanReplacements(c).Decisions
		for n, d := range decisions {
			s := c.Copysets[d.Copyset-1]
			s.Record = s.Record.Begin(d, layout.PeerID(1000+n), 0)
		}
		if more := PlanReplacements(c).Decisions; len(decisions) != tc.want || len(more) > 0 {
			t.Errorf("%+v: %d copies start, and then %d more", tc, len(decisions), len(more))
		}
	}
}
