package health

import (
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// viewOf returns the cluster that a metaserver judges after its grace period.
func viewOf(nodes *topology.View, volumes *catalog.View) *cluster {
	return newCluster(clusterview.New(nodes, volumes, 0))
}

// givenMachines replaces the machines of a view, which reports no violations then.
type givenMachines struct {
	facts
	all []*metav1.Machine
}

func (g givenMachines) Machines() []*metav1.Machine { return g.all }

func (g givenMachines) Violations() []placement.Violation { return nil }

// MachineOf puts chunkserver n on the nth machine.
func (g givenMachines) MachineOf(id layout.ChunkserverID) *metav1.Machine {
	if id == 0 || int(id) > len(g.all) {
		return nil
	}
	return g.all[id-1]
}
