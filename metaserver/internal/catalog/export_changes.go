package catalog

import (
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// changeSet has the targets and volumes whose exports may have changed. The Writer's lock guards it.
//
// Invariant: each change of a target, a volume or its reservations in memory adds to the set. With a target, the set has
// the volumes that it maps, and those that it has mapped.
type changeSet struct {
	targets map[string]bool
	volumes map[layout.VolumeID]bool
}

func newChangeSet() changeSet {
	return changeSet{targets: map[string]bool{}, volumes: map[layout.VolumeID]bool{}}
}

// target adds a target and the volumes of its record, which may be nil.
func (c changeSet) target(iqn string, t *TargetRecord) {
	c.targets[iqn] = true
	if t != nil {
		for _, l := range t.LUNs {
			c.volumes[l.Volume] = true
		}
	}
}

// noteVolume records that the record old, which may be nil, is replaced with v. The caller holds the lock.
func (cat *Catalog) noteVolume(old, v *VolumeRecord) {
	cat.changes.volumes[v.ID] = true
	cat.Describer.changed(v.ID)
	if old == nil || old.Name != v.Name || v.Trash != nil { // the LUNs of a target have the names of their volumes
		for _, t := range cat.Targets.mapping(v.ID) {
			cat.changes.target(t.IQN, t)
		}
	}
}

// ExportChanges describes the targets and volumes whose exports may have changed, at one instant.
type ExportChanges struct {
	// TargetNames and VolumeIDs identify them. Those without a record below are not exported.
	TargetNames []string
	VolumeIDs   []layout.VolumeID
	Targets     []*TargetRecord
	// Volumes are those that are mapped, and include the volumes of Targets.
	Volumes      []*VolumeRecord
	Reservations []ReservationState
	// Fills is as in View.
	Fills map[layout.VolumeID]*FillStatus
}

// TakeExportChanges returns what has changed since the previous call, and the given targets. The first call returns
// everything. Only one goroutine may call it.
func (cat *Catalog) TakeExportChanges(targets ...string) *ExportChanges {
	cat.w.RLock() // no other reader uses cat.changes
	defer cat.w.RUnlock()
	changed := cat.changes
	cat.changes = newChangeSet()
	for _, iqn := range targets {
		changed.target(iqn, cat.Targets.get(iqn))
	}
	out := &ExportChanges{TargetNames: slices.Collect(maps.Keys(changed.targets)), VolumeIDs: slices.Collect(maps.Keys(changed.volumes))}
	out.Fills = cat.Fills.mu.status
	for _, iqn := range out.TargetNames {
		if t := cat.Targets.get(iqn); t != nil {
			out.Targets = append(out.Targets, t)
		}
	}
	for _, id := range out.VolumeIDs {
		v := cat.Volumes.get(id)
		if v == nil || len(cat.Targets.mu.index.byVolume[id]) == 0 {
			continue
		}
		out.Volumes = append(out.Volumes, v)
		if !v.Deleting && cat.Reservations.mu.records[id] != nil {
			out.Reservations = append(out.Reservations, cat.Reservations.of(v))
		}
	}
	return out
}
