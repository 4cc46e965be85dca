package topology

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
)

// TestDeleteKeepsFormerVoter: a chunkserver has moved to another pool, and its replica has been replaced. Deleting that
// pool must not remove it while a voter of the first pool may still ask for its vote.
func TestDeleteKeepsFormerVoter(t *testing.T) {
	top := &Topology{o: Options{Now: time.Now}, w: metastore.NewWriter(nil, func() {})}
	top.Chunkservers, top.Copysets, top.planner, top.Pools = newChunkservers(top), newCopysets(top), newPlanner(top), newPools(top)
	voter := newServer(&ChunkserverRecord{ID: 1, Pool: DefaultPool})
	top.Chunkservers.mu.servers[1] = voter
	voter.up = true
	top.Chunkservers.mu.servers[2] = newServer(&ChunkserverRecord{ID: 2, Pool: "other"})
	top.Copysets.set(&placement.Copyset{
		ID: 1, Pool: DefaultPool, Founded: true, ConfVersion: 5,
		Peers: []placement.Peer{{ID: 1, Chunkserver: 1}}, Removed: []placement.Peer{{ID: 2, Chunkserver: 2}},
	})
	for _, kept := range []bool{false, true} {
		top.Copysets.report(voter, &CopysetReport{Copyset: 1, ReplicaReport: placement.ReplicaReport{Peer: 1, ConfVersion: 5, ConfKept: kept}})
		err := top.Pools.checkDelete("other", true)
		if kept && err != nil || !kept && !strings.Contains(fmt.Sprint(err), "may still need the replica on chunkserver 2") {
			t.Errorf("the membership is stored: %v; error: %v", kept, err)
		}
	}
}
