package placement

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// sixDisks returns a healthy pool with a copyset on each of the 20 triples of its six disks, which are used to a percentage.
func sixDisks(percent uint64) *Cluster {
	cl := &Cluster{Servers: map[layout.ChunkserverID]*Server{}}
	for id := layout.ChunkserverID(1); id <= 6; id++ {
		cl.Servers[id] = &Server{ID: id, Pool: "p", Up: true, Capacity: 100 << 30, Used: percent << 30}
	}
	for a := layout.ChunkserverID(1); a <= 6; a++ {
		for b := a + 1; b <= 6; b++ {
			for c := b + 1; c <= 6; c++ {
				st := &CopysetState{
					Record: &Copyset{ID: layout.CopysetID(len(cl.Copysets) + 1), Pool: "p"},
					Leader: &ReplicaReport{}, Reports: map[layout.ChunkserverID]*ReplicaReport{},
				}
				for i, cs := range []layout.ChunkserverID{a, b, c} {
					peer := Peer{ID: layout.PeerID(i + 1), Chunkserver: cs}
					st.Record.Peers = append(st.Record.Peers, peer)
					st.Reports[cs] = &ReplicaReport{Peer: peer.ID}
				}
				cl.Copysets = append(cl.Copysets, st)
			}
		}
	}
	return cl
}

// A volume keeps its copysets until it is moved, so only a lasting outage of a minority may narrow its placement.
func TestPlacementIgnoresMomentaryState(t *testing.T) {
	// down makes the first n disks look as they do to a metaserver that has not heard from them.
	down := func(n layout.ChunkserverID, since time.Duration) func(*Cluster) {
		return func(cl *Cluster) {
			for id := layout.ChunkserverID(1); id <= n; id++ {
				cl.Servers[id] = &Server{ID: id, Pool: "p", Down: since, Capacity: 100 << 30}
			}
		}
	}
	elections := func(cl *Cluster) {
		for _, st := range cl.Copysets[3:] {
			st.Leader = nil
		}
	}
	for _, test := range []struct {
		name    string
		percent uint64
		change  func(*Cluster)
		want    int
	}{
		{"healthy", 10, func(*Cluster) {}, 20},
		{"most copysets elect a leader", 10, elections, 20},
		{"four disks have not reported yet", 10, down(4, time.Second), 20},
		{"three of six nearly full disks have not reported yet", 90, down(3, time.Second), 20},
		{"two disks are down for long", 10, down(2, time.Hour), 16},
		{"four disks are down for long", 10, down(4, time.Hour), 20},
	} {
		cl := sixDisks(test.percent)
		test.change(cl)
		candidates, known := Candidates(cl, "p")
		list, err := PlaceChunks("p", candidates, known, 1000, layout.DefaultChunkSize, rand.New(rand.NewPCG(1, 2)))
		if err != nil || len(list) != test.want {
			t.Errorf("%s: the volume has %d copysets, want %d: %v", test.name, len(list), test.want, err)
		}
	}
}
