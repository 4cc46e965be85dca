package catalog

import (
	"context"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// switchEvidence finds the volumes whose metadata was lost right after the switch of a move. The description of the old copy
// is deleted then, and that of the new one may still be partial. The seal of the deleted copy shows that it is complete. The two
// are in different copysets, which can return in any order.
type switchEvidence struct {
	// read has the copysets that have responded in this term.
	read map[layout.CopysetID]bool
	// successors has the copies that have replaced a deleted one.
	successors map[layout.VolumeID]bool
	partial    map[layout.VolumeID]partialCopy
}

// partialCopy is a copy with a partial description. wasRecorded is as in Discovery.take.
type partialCopy struct {
	description *Description
	wasRecorded bool
}

func newSwitchEvidence() switchEvidence {
	return switchEvidence{read: map[layout.CopysetID]bool{}, successors: map[layout.VolumeID]bool{}, partial: map[layout.VolumeID]partialCopy{}}
}

// takeSwitched takes the unrecorded copies whose predecessors were deleted after a switch.
func (d *Discovery) takeSwitched(ctx context.Context) error {
	d.mu.RLock()
	rec := d.mu.rec
	d.mu.RUnlock()
	if len(rec.Unrecorded) == 0 {
		return nil
	}

	d.readSwitches(ctx, &rec)
	for id, found := range d.switches.partial {
		if !d.switches.successors[id] {
			continue
		}
		if _, unrecorded := slices.BinarySearch(rec.Unrecorded, id); unrecorded {
			complete := *found.description
			complete.Partial = false
			if err := d.take(ctx, &complete, found.wasRecorded); err != nil {
				return err
			}
		}
		delete(d.switches.partial, id)
	}
	return nil
}

// readSwitches adds the evidence of the searched copysets that have yet to be read.
func (d *Discovery) readSwitches(ctx context.Context, rec *discoveryRecord) {
	e := &d.switches
	due := slices.DeleteFunc(d.cat.o.Topology.CopysetIDs(), func(c layout.CopysetID) bool {
		_, searched := slices.BinarySearch(rec.Searched, c)
		return !searched || e.read[c]
	})
	if len(due) == 0 {
		return
	}

	recorded, _ := d.recorded()
	inv := snapshots.Inventory{}
	failed := d.cat.o.Replicas.Inspect(ctx, due, inv)
	for _, c := range due {
		e.read[c] = failed[c] == nil
	}
	for id, states := range inv {
		if next := replacedBy(states); next != 0 {
			e.successors[next] = true
		}
		if found := newestDescription(states); found != nil && found.Partial {
			e.partial[id] = partialCopy{found, recorded[found.Volume.ID]}
		}
	}
}
