package topology

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// drainedCluster has two copysets of 1,000 bytes with one replica each on chunkserver 1, which is being drained.
func drainedCluster() *placement.Cluster {
	c := &placement.Cluster{
		Pools: map[string]placement.Pool{"p": {Replicas: 1}},
		Servers: map[layout.ChunkserverID]*placement.Server{
			1: {ID: 1, Pool: "p", Zone: "a", Up: true, Capacity: 1 << 30, Draining: true},
			2: {ID: 2, Pool: "p", Zone: "b", Up: true, Capacity: 1 << 30},
		},
	}
	for id := range layout.CopysetID(2) {
		st := &placement.CopysetState{Record: &placement.Copyset{ID: id + 1, Pool: "p", Founded: true}, Bytes: 1000}
		place(st, layout.PeerID(id+1), 1)
		c.Copysets = append(c.Copysets, st)
	}
	return c
}

// place ends a copyset's operation, with one peer as its only member.
func place(st *placement.CopysetState, peer layout.PeerID, on layout.ChunkserverID) {
	st.Record.Peers = []placement.Peer{{ID: peer, Chunkserver: on, Seen: true}}
	st.Record.Op = nil
	st.Leader = &placement.ReplicaReport{Peer: peer, Leader: true}
	st.LeaderOn = on
	st.Reports = map[layout.ChunkserverID]*placement.ReplicaReport{on: st.Leader}
}

// TestMeter follows a drain through a restarted copy, a pause between operations, growing data and a failover.
func TestMeter(t *testing.T) {
	c := drainedCluster()
	now := time.Unix(1e9, 0)
	m := meter{tasks: map[TaskID]*metered{}}
	id := TaskID{Kind: TaskDrain, Chunkserver: 1}
	a := c.Copysets[0]
	b := c.Copysets[1]
	begin := func(st *placement.CopysetState, peer layout.PeerID) {
		st.Record.Op = &placement.Operation{Kind: placement.KindDrain, OldPeer: st.Leader.Peer, OldChunkserver: 1, NewPeer: peer, NewChunkserver: 2}
	}
	for _, step := range []struct {
		name       string
		change     func()
		done, rate uint64
	}{
		{"the first copy starts", func() { begin(a, 11) }, 0, 0},
		{"it proceeds", func() { a.Leader.SnapshotPeer, a.Leader.SnapshotDone = 11, 600 }, 600, 60},
		{"it starts again", func() { a.Leader.SnapshotDone = 100 }, 600, 30},
		{"it ends between two rounds", func() { place(a, 11, 2) }, 1000, 33},
		{"hosts write, and nothing runs", func() { a.Bytes, b.Bytes = 5000, 2000 }, 1000, 25},
		{"the second copy", func() { begin(b, 12); b.Leader.SnapshotPeer, b.Leader.SnapshotDone = 12, 500 }, 1500, 30},
		{"it hangs", func() {}, 1500, 25},
		{"the rate forgets the first 10 s", func() {}, 1500, 15},
		{"a failover", func() { m = meter{tasks: map[TaskID]*metered{}} }, 500, 0},
		{"earlier bytes are not part of the rate", func() { b.Leader.SnapshotDone = 700 }, 700, 20},
	} {
		step.change()
		m.observe(c, now)
		now = now.Add(10 * time.Second)
		if p, ok := m.progress()[id]; !ok || p.Done != step.done || p.Rate != step.rate {
			t.Fatalf("%s: %+v, %v; want %d bytes at %d per second", step.name, p, ok, step.done, step.rate)
		}
	}
	place(b, 12, 2)
	m.observe(c, now)
	if len(m.tasks) != 0 || len(m.copies) != 0 {
		t.Errorf("after the drain: %v, %v", m.tasks, m.copies)
	}
}
