package health

import (
	"fmt"
	"testing"

	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestOversizedByClones has what the scenario "oversized" of package metarpc lacks: clones, snapshots and moved volumes.
func TestOversizedByClones(t *testing.T) {
	cluster := &topology.View{
		Placement: &placement.Cluster{Servers: map[layout.ChunkserverID]*placement.Server{1: {ID: 1, Pool: "p", Up: true, Capacity: 2000 << 30}}},
	}
	for id := layout.CopysetID(1); id <= 100; id++ {
		state := &placement.CopysetState{Record: &placement.Copyset{ID: id, Pool: "p"}}
		cluster.Placement.Copysets = append(cluster.Placement.Copysets, state)
		cluster.Copysets = append(cluster.Copysets, topology.Copyset{CopysetState: state})
	}
	early := &cluster.Copysets[0]
	early.Usage = map[layout.VolumeID]uint64{1: 5 << 30, 2: 30 << 30, 3: 20 << 30, 4: 20 << 30, 5: 40 << 30}
	early.Kept = map[layout.VolumeID]placement.VersionUsage{4: {Bytes: 15 << 30}}
	early.Bytes = 130 << 30
	names := &catalog.View{}
	for i, name := range []string{"debian", "vm-1", "vm-2", "vm-3", "standby"} {
		v := &catalog.VolumeRecord{ID: layout.VolumeID(i + 1), Name: name, Pool: "p", Size: 1 << 40, ChunkSize: layout.DefaultChunkSize, StripeCount: 1}
		v.Ranges = []layout.Range{{Copysets: []layout.CopysetID{1}}}
		names.Volumes = append(names.Volumes, v)
	}
	for _, v := range names.Volumes[1:4] {
		v.Clone.Origin.Bases = []layout.Base{{Volume: v.ID, Version: 2}, {Volume: 1, Version: 1}} // rolled back
	}
	for _, v := range names.Volumes { // all have been moved before
		v.Copy = v.ID
		v.ID += 100
	}
	names.Volumes[4].Clone.Inbound.Kind = "standby"

	p := &problems{cluster: viewOf(cluster, names), m: &Input{}}
	p.oversizeProblems()
	incident := p.group().GetIncidents()[0]
	got := fmt.Sprintln(incident.GetTitle(), incident.GetVolumes(), len(incident.GetActions()), incident.GetRemedy())
	want := "Some volumes of pool p have outgrown their placement [debian vm-1 vm-3] 3 Move this volume to a better placement, while hosts keep running: " +
		"ashlar volume move vm-3. Then do the same for the next: ashlar volume move vm-1. " +
		"New clones of volume debian would get the same placement, so move it too: " +
		"ashlar volume move debian.\n"
	if got != want {
		t.Errorf("got  %swant %s", got, want)
	}
}
