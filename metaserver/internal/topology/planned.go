package topology

import (
	"maps"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Planned is the effect of planned work on the nodes. Package maintenance stores it.
type Planned struct {
	// Maintenance and Expected have the chunkservers with these fields in placement.Server.
	Maintenance, Expected map[layout.ChunkserverID]bool
	// Avoided has the ids of the machines whose gateways hosts should not prefer.
	Avoided map[string]bool
	// Shutdown is true while the whole cluster is being stopped.
	Shutdown bool
}

// SetPlanned replaces the planned work. It takes ownership of the maps.
func (t *Topology) SetPlanned(p Planned) {
	t.w.Lock()
	old := t.planned
	same := maps.Equal(old.Maintenance, p.Maintenance) && maps.Equal(old.Expected, p.Expected) && maps.Equal(old.Avoided, p.Avoided)
	t.planned = p
	if !same {
		t.planner.hurryLocked()
	}
	t.w.Unlock()
	if !same {
		t.o.Changed()
	}
}
