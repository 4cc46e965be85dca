package catalog

import (
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// snapshotVolumes implements snapshots.Volumes.
type snapshotVolumes struct{ cat *Catalog }

func (s snapshotVolumes) Named(name string) (*snapshots.Volume, error) {
	v, err := s.cat.Volumes.named(name)
	if err != nil {
		return nil, err
	}
	return s.Get(v.ID), nil
}

func (s snapshotVolumes) Get(id layout.VolumeID) *snapshots.Volume {
	v := s.cat.Volumes.any(id)
	if v == nil || v.Deleting {
		return nil
	}
	out := &snapshots.Volume{
		Name: v.Name, Serial: v.Serial, Map: v.layoutMap(), InTrash: v.Trash != nil, Bases: v.Clone.Origin.Bases,
		DataEnd: v.DataEnd, Reconciling: v.reconciling(), MayHaveLost: v.Clone.Lost, Receiving: v.Clone.Inbound, Withheld: v.Withheld(),
	}
	if v.Restore.Recent(s.cat.o.Now()) {
		out.KeepBelow = v.Restore.Above
	}
	return out
}

func (s snapshotVolumes) Trashed() []layout.VolumeID {
	return slices.Collect(maps.Keys(s.cat.Trash.mu.volumes))
}

func (s snapshotVolumes) Awaited(b layout.Base) bool { return s.cat.awaited.Has(b) }

func (s snapshotVolumes) Blocker(id layout.VolumeID, rollback bool) error {
	v := s.cat.Volumes.any(id)
	if err := s.Get(id).Reconciled(); err != nil {
		return err
	}
	if err := snapshots.CheckUsable(v.Name, &v.Clone); err != nil && !rollback {
		return err
	}
	if r := s.cat.Reservations.mu.records[id]; r != nil && r.State.Sanitize != nil {
		return apierr.New(apierr.Precondition, "a host has started a SANITIZE of volume %q, and a snapshot would preserve the old data: see ashlar volume show %s", v.Name, v.Name)
	}
	if v.NeedsConfirmation == ConfirmDeleted {
		return apierr.New(apierr.Precondition, "volume %q was permanently deleted after the metadata backup was taken, and its data is gone", v.Name)
	}
	if disk := s.cat.o.Space.FullDisk(v.copysets()); disk != 0 && !rollback {
		return apierr.New(apierr.Exhausted, "volume %q uses chunkserver %d, whose disk is more than %d %% full. After another snapshot, every write "+
			"would need new space: free some first (ashlar cluster space), or add a disk to the zone of that chunkserver", v.Name, disk, placement.FullShare)
	}
	return nil
}

// outlivesSanitize reports whether data of a volume would survive a SANITIZE. The caller holds the turn.
func (cat *Catalog) outlivesSanitize(v *VolumeRecord) bool {
	s := cat.Snapshots.Summary(v.ID)
	if s.Ready+s.Cutting+s.Incomplete+s.Bases+len(v.Clone.Bases()) > 0 || v.reconciling() || snapshots.Truncated(v.Size, v.DataEnd) {
		return true
	}
	// After a restore, a clone that is missing from the metadata may keep a deleted snapshot alive.
	return v.Access.Era() > 0 && cat.o.Space.Versioned(v.ID)
}

// uncut rejects a change to a volume while a snapshot of it is being taken. The caller holds the turn.
func (cat *Catalog) uncut(v *VolumeRecord) error {
	if cat.Snapshots.Summary(v.ID).Cutting > 0 {
		return apierr.New(apierr.Precondition, "a snapshot of volume %q is being taken: try again in a moment", v.Name)
	}
	return nil
}
