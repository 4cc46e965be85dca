package topology

import (
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestDrainNamesMissingSpace: a drain needs space for the data and for what is owed to reserved volumes.
func TestDrainNamesMissingSpace(t *testing.T) {
	for owed, want := range map[uint64]string{8 << 30: "", 9 << 30: "10GiB would not fit below 95 % of the other disks"} {
		c := &placement.Cluster{Servers: map[layout.ChunkserverID]*placement.Server{
			1: {ID: 1, Pool: "p", Zone: "a", Up: true, Capacity: 200 << 30},
			2: {ID: 2, Pool: "p", Zone: "b", Up: true, Capacity: 100 << 30},
		}}
		for id := range layout.PeerID(10) {
			leader := &placement.ReplicaReport{Peer: id + 1}
			c.Copysets = append(c.Copysets, &placement.CopysetState{
				Record: &placement.Copyset{ID: layout.CopysetID(id + 1), Pool: "p", Founded: true, Peers: []placement.Peer{{ID: id + 1, Chunkserver: 1}}},
				Leader: leader, LeaderOn: 1, Reports: map[layout.ChunkserverID]*placement.ReplicaReport{1: leader}, Bytes: 1 << 30, Owed: owed,
			})
		}
		err := drainable(&server{rec: &ChunkserverRecord{ID: 1, Pool: "p", Zone: "a"}}, c)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("with %d bytes owed: got %v, want %q", owed, err, want)
		}
	}
}
