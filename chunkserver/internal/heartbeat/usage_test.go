package heartbeat

import (
	"maps"
	"math/rand/v2"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestUsages follows a chunkserver whose copysets change, lose and regain their leaders, while heartbeats are lost and metaservers take over.
// Whatever happened before, the metaserver knows all usages soon after. It is told of each volume when that changes, and no more than fits.
func TestUsages(t *testing.T) {
	const copysets, volumes = 60, 2000
	r := rand.New(rand.NewPCG(3, 4))
	u := usages{}
	groups := make([]multiraft.Report, copysets)
	for i := range groups {
		groups[i] = multiraft.Report{Copyset: layout.CopysetID(i + 1), Peer: 1, Leading: true, Usage: map[layout.VolumeID]int64{}}
		for v := range volumes {
			groups[i].Usage[layout.VolumeID(v)] = 1
		}
	}
	revision := int64(1)
	known := map[layout.CopysetID]map[layout.VolumeID]int64{}
	beat := func(lost bool) (sent int) {
		u.begin()
		for i := range groups {
			if g := &groups[i]; u.due(g, nil) {
				sent += len(g.Usage)
				if !lost {
					known[g.Copyset] = maps.Clone(g.Usage)
				}
			}
		}
		if !lost {
			u.answered(&metav1.ChunkserverHeartbeatReply{ElectionRevision: revision, KeepsUsage: true})
		}
		return sent
	}
	rounds := 300
	if testing.Short() {
		rounds = 60
	}
	for round := range rounds {
		for range r.IntN(4) {
			g := &groups[r.IntN(copysets)]
			g.Usage = maps.Clone(g.Usage)
			g.Usage[layout.VolumeID(r.IntN(volumes))]++
		}
		switch g := &groups[r.IntN(copysets)]; r.IntN(10) {
		case 0:
			g.Leading = false
			known[g.Copyset] = map[layout.VolumeID]int64{7: 7} // the next leader's
		case 1:
			if !g.Leading {
				g.Leading = true
				g.Term++
			}
		case 2:
			g.Term++ // was another's for less than a heartbeat
			known[g.Copyset] = map[layout.VolumeID]int64{8: 8}
		case 3:
			revision++
			clear(known)
		}
		if sent := beat(r.IntN(4) == 0); sent > usageMax+volumes {
			t.Fatalf("round %d: %d volumes in a heartbeat", round, sent)
		}
		if round%10 < 9 {
			continue
		}
		for range 5 {
			beat(false)
		}
		for _, g := range groups {
			if g.Leading && !maps.Equal(known[g.Copyset], g.Usage) {
				t.Fatalf("round %d: the metaserver knows another usage of copyset %d", round, g.Copyset)
			}
		}
		if sent := beat(false); sent != 0 {
			t.Fatalf("round %d: %d volumes are told again", round, sent)
		}
	}
	u.answered(&metav1.ChunkserverHeartbeatReply{ElectionRevision: revision + 1})
	if sent := beat(true); sent < copysets/2*volumes {
		t.Errorf("a metaserver that keeps no usage is told of %d volumes", sent)
	}
}
