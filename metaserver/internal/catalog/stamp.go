package catalog

import (
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Stamp orders a change of the metadata and a description, whose fence is a Stamp too. A description includes each change
// of its history with a Stamp that is not above its own. The zero Stamp is below all others: that of an old record
// (stored_old.go), and of a description from a metadata backup.
type Stamp = layout.Fence

// stampGap keeps the Stamp of a change above the descriptions that are sent while its transaction is in flight.
const stampGap = 1 << 20

// VolumeStamps say when the parts of a volume's record have last changed.
type VolumeStamps struct {
	// Name covers the name, and whether the volume is deleted.
	Name Stamp `json:"name,omitzero"`
	// Settings covers the labels and the limit.
	Settings Stamp `json:"settings,omitzero"`
	// Unbound is the last removal of a binding, whose target may have ended with it.
	Unbound Stamp `json:"unbound,omitzero"`
	// Adopted is the newest description that the metadata has taken over after a restore.
	Adopted Stamp `json:"adopted,omitzero"`
	// WithoutLists means that this description may lack access lists. Their targets record which ones it has.
	WithoutLists bool `json:"without_lists,omitempty"`
}

func older(a, b Stamp) bool { return a.Compare(b) < 0 }

func newest(stamps ...Stamp) Stamp { return slices.MaxFunc(stamps, Stamp.Compare) }

// stamp returns the Stamp for a change that is being built. The caller holds the turn, and calls stamped when the change is
// applied.
func (d *Describer) stamp() Stamp {
	d.mu.Lock()
	defer d.mu.Unlock()
	return Stamp{Epoch: layout.Epoch(d.cat.o.Revision), Generation: d.mu.clock + stampGap}
}

// stamped puts all later descriptions above the changes that are being applied. The caller holds the lock.
func (d *Describer) stamped() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.clock += stampGap
}

// stampVolume sets the stamps of the parts in which v differs from the current record. The caller holds the turn.
func (d *Describer) stampVolume(v *VolumeRecord) {
	old := d.cat.Volumes.any(v.ID)
	if old == nil || old.Name != v.Name || old.deleted() != v.deleted() {
		v.Stamps.Name = d.stamp()
	}
	if old != nil && (old.Limit != v.Limit || old.ReservedSize != v.ReservedSize || !maps.Equal(old.Labels, v.Labels)) {
		v.Stamps.Settings = d.stamp()
	}
}

// stampLUNs sets the stamps of the LUNs that t has added to the current record. The caller holds the turn.
func (d *Describer) stampLUNs(t *TargetRecord) {
	old := d.cat.Targets.get(t.IQN)
	for i, l := range t.LUNs {
		if l.Changed == (Stamp{}) && (old == nil || !slices.Contains(old.LUNs, l)) {
			t.LUNs[i].Changed = d.stamp()
		}
	}
}

// stampAfterRestore returns the Stamp for the removal of an access entry or a target. Only a description that restored
// metadata has yet to see could undo that, so other metadata stores none. The caller holds the turn.
func (d *Describer) stampAfterRestore() Stamp {
	if d.cat.o.RestoredBelow == 0 {
		return Stamp{}
	}
	return d.stamp()
}
