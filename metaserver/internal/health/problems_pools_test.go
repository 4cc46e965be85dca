package health

import (
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestPoolFilling: steady growth raises the warning after three and a half hours, unless the trash makes up for it.
func TestPoolFilling(t *testing.T) {
	const gib = 1 << 30
	for _, trash := range []uint64{0, 100 * gib} {
		var forecasts clusterview.Forecasts
		for minute := range uint64(240) {
			used := trash + minute*gib/60
			cluster := threeDisks(trash+14*gib, used)
			cluster.Copysets[0].Allocated = used
			cluster.Usage = map[layout.VolumeID]uint64{1: trash}
			view := clusterview.New(cluster, &catalog.View{Trash: []*catalog.VolumeRecord{{ID: 1}}}, 0)
			forecasts.Observe(view, time.Unix(int64(minute)*60, 0))
			p := &problems{cluster: newCluster(view), m: &Input{Metaserver: clusterview.Metaserver{Forecasts: &forecasts}}}
			p.forecastProblems()
			if len(p.out) > 0 != (trash == 0 && minute >= 210) {
				t.Fatalf("%d bytes in the trash, minute %d: %v", trash, minute, p.out)
			}
			if minute == 210 && trash == 0 && !strings.Contains(p.out[0].Text().Plain(), "10.5 GiB of usable space left and grows by 24.0 GiB a day, so it will be full in 11h") {
				t.Error(p.out[0])
			}
		}
	}
}

// threeDisks returns a cluster with one copyset on three equal disks, each in a zone of its own.
func threeDisks(capacity, used uint64) *topology.View {
	copyset := &placement.CopysetState{Record: &placement.Copyset{ID: 1}}
	v := &topology.View{
		Age: time.Hour, Copysets: []topology.Copyset{{CopysetState: copyset}},
		Placement: &placement.Cluster{Servers: map[layout.ChunkserverID]*placement.Server{}, Copysets: []*placement.CopysetState{copyset}},
	}
	for id := layout.ChunkserverID(1); id <= 3; id++ {
		c := topology.Chunkserver{Up: true, Capacity: capacity, Used: used}
		c.ID = id
		c.Zone = id.String()
		v.Chunkservers = append(v.Chunkservers, c)
		v.Placement.Servers[id] = &placement.Server{ID: id, Zone: c.Zone, Up: true, Capacity: capacity, Used: used}
		copyset.Record.Peers = append(copyset.Record.Peers, placement.Peer{Chunkserver: id})
	}
	return v
}
