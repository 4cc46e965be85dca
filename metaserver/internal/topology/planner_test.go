package topology

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// BenchmarkState measures the part of a plan that holds the lock, for 1,000 disks with 100 copysets each.
func BenchmarkState(b *testing.B) {
	const disks = 1000
	t := &Topology{o: Options{Now: time.Now}, w: metastore.NewWriter(nil, func() {})}
	t.Chunkservers, t.Copysets, t.planner, t.Pools = newChunkservers(t), newCopysets(t), newPlanner(t), newPools(t)
	for id := layout.ChunkserverID(1); id <= disks; id++ {
		s := newServer(&ChunkserverRecord{ID: id, Pool: DefaultPool})
		t.Chunkservers.mu.servers[id] = s
		s.up = true
	}
	for i := range disks * 100 / 3 {
		rec := &placement.Copyset{ID: layout.CopysetID(i + 1), Pool: DefaultPool, Founded: true}
		for j := 3 * i; j < 3*i+3; j++ {
			rec.Peers = append(rec.Peers, placement.Peer{ID: layout.PeerID(j + 1), Chunkserver: layout.ChunkserverID(j%disks + 1)})
		}
		t.Copysets.set(rec)
		for j, p := range rec.Peers {
			t.Copysets.report(t.Chunkservers.get(p.Chunkserver), &CopysetReport{
				Copyset: rec.ID, ReplicaReport: placement.ReplicaReport{Peer: p.ID, Leader: j == 0}, Usage: map[layout.VolumeID]uint64{},
			})
		}
	}
	for b.Loop() {
		t.state()
	}
}
