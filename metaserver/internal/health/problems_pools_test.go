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

// fourMachines returns a pool with three replicas and one copyset, on four machines of 100 GiB. The last one is empty.
func fourMachines(bytes, owed uint64) *topology.View {
	v := threeDisks(100<<30, bytes)
	v.Pools = []topology.Pool{{Replicas: 3}}
	v.Placement.Pools = map[string]placement.Pool{"": {Replicas: 3}}
	v.Placement.Limits.RecoverAfter = 10 * time.Minute
	v.Placement.Servers[4] = &placement.Server{ID: 4, Zone: "4", Up: true, Capacity: 100 << 30}

	c := v.Copysets[0]
	c.Bytes, c.Owed, c.Record.Founded = bytes, owed, true
	c.Reports = map[layout.ChunkserverID]*placement.ReplicaReport{}
	for i := range c.Record.Peers {
		p := &c.Record.Peers[i]
		p.ID = layout.PeerID(i + 1)
		c.Reports[p.Chunkserver] = &placement.ReplicaReport{Peer: p.ID}
	}
	c.Leader, c.LeaderOn = c.Reports[1], 1
	return v
}

func TestTooFullToHeal(t *testing.T) {
	const gib = 1 << 30
	small := func(v *topology.View) { v.Placement.Servers[4].Capacity = 60 * gib }
	down := func(d time.Duration, expected bool) func(*topology.View) {
		return func(v *topology.View) {
			s := v.Placement.Servers[3]
			s.Up, s.Down, s.Expected = false, d, expected
		}
	}
	fifth := func(v *topology.View) {
		v.Placement.Servers[5] = &placement.Server{ID: 5, Zone: "5", Up: true, Capacity: 60 * gib}
	}
	type changes = []func(*topology.View)
	for _, tc := range []struct {
		name    string
		changes changes
		want    bool
	}{
		{"below the limit", nil, false},
		{"a reboot", changes{down(time.Minute, false)}, false},
		{"maintenance", changes{down(time.Hour, true)}, false},
		{"above the limit", changes{small}, true},
		{"a reboot does not end it", changes{small, down(time.Minute, false)}, true},
		{"no zone is spare", changes{func(v *topology.View) { delete(v.Placement.Servers, 4) }}, false},
		{"early in a term", changes{small, func(v *topology.View) { v.Age = time.Second }}, false},
		{"a size is an estimate", changes{small, func(v *topology.View) { v.Copysets[0].Estimated = true }}, false},
		{"a rebuild", changes{fifth, down(time.Hour, false)}, false},
	} {
		v := fourMachines(30*gib, 40*gib)
		for _, change := range tc.changes {
			change(v)
		}
		p := &problems{cluster: newCluster(clusterview.New(v, &catalog.View{}, time.Minute))}
		p.healingProblems()
		if len(p.out) > 0 != tc.want {
			t.Errorf("%s: got %v", tc.name, p.out)
		}
	}
}

// TestForecastReachesHealingLimit: the forecast counts down to the limit, and writes to reserved space are no growth.
func TestForecastReachesHealingLimit(t *testing.T) {
	const gib = 1 << 30
	for reserved, want := range map[bool]time.Duration{false: 96 * time.Hour, true: 0} {
		var forecasts clusterview.Forecasts
		var view *clusterview.View
		for minute := range uint64(241) {
			used, owed := minute*gib/60, uint64(0)
			if reserved {
				owed = 10*gib - used
			}
			cluster := fourMachines(used, owed)
			cluster.Copysets[0].Allocated = used
			view = clusterview.New(cluster, &catalog.View{}, 0)
			forecasts.Observe(view, time.Unix(int64(minute)*60, 0))
		}
		if got := time.Duration(view.Usable(&forecasts)[0].GetTrend().GetHealingLimitInSeconds()) * time.Second; got != want {
			t.Errorf("reserved: %v: got %v, want %v", reserved, got, want)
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
