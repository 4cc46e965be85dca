package health

import (
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// allReplicasFail returns a cluster whose only copyset has reported an error on each of its disks for an hour.
func allReplicasFail(cause string, outOfSpace bool) *cluster {
	nodes, names := oneVolume()
	nodes.Placement.Servers = map[layout.ChunkserverID]*placement.Server{}
	c := &nodes.Copysets[0]
	c.Failing = map[layout.ChunkserverID]time.Duration{}
	c.Leader = nil
	c.Quorum = false
	c.Live = 0
	c.Leaderless = time.Hour
	for id, rep := range c.Reports {
		rep.Error = cause
		rep.OutOfSpace = outOfSpace
		c.Failing[id] = time.Hour
		nodes.Placement.Servers[id] = &placement.Server{Up: true}
		nodes.Chunkservers[id-1].Capacity = 1 << 30
	}
	return viewOf(nodes, names)
}

func TestNoSalvageForLackOfSpace(t *testing.T) {
	p := allReplicasFail("blockstore: no space: write /d/blocks: no space left on device", true)
	const step = "Add or free space in the storage below disk 1, disk 2 and disk 3"
	if remedy := p.lostQuorum().remedy.Plain(); !strings.HasPrefix(remedy, step) || strings.Contains(remedy, "salvage") {
		t.Errorf("the remedy is %q", remedy)
	}

	plan := &salvagePlan{cluster: p, out: &metav1.SalvagePlan{}}
	plan.copyset(p.copysets[1], true)
	plan.warnings()
	if got := strings.Join(plan.out.GetWarnings(), " "); !strings.HasPrefix(got, "Do not salvage yet") || !strings.Contains(got, step) {
		t.Errorf("the plan warns %q", got)
	}
}

func TestFailingReplicasAreNamedBeforeSalvage(t *testing.T) {
	remedy := allReplicasFail("copyset 1: read /d/blocks: input/output error", false).lostQuorum().remedy
	const first = "Replicas on disk 1, disk 2 and disk 3 report an error: read /d/blocks: input/output error. " +
		"Fix its cause, or reboot those machines one at a time."
	if len(remedy) != 2 || remedy[0].Plain() != first || !strings.HasSuffix(remedy[1].Plain(), "ashlar cluster salvage") {
		t.Errorf("the remedy is %q", remedy.Plain())
	}
}

func TestSalvagedMachineIsToBeRemoved(t *testing.T) {
	p := twoDown(3, 1)
	p.Cluster.Copysets = nil
	p.Cluster.Salvage.Lost = []layout.ChunkserverID{2}
	for machine, want := range map[string]string{"m1": "Start m1 ", "m2": "Remove m2, whose disks were given up in a salvage (ashlar machine remove m2)."} {
		if got := p.machineRemedy(p.machineNamed(machine), nil).Plain(); !strings.HasPrefix(got, want) {
			t.Errorf("%s: the remedy is %q, want %q", machine, got, want)
		}
	}
}
