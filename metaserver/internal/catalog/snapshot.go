package catalog

import (
	"maps"
	"slices"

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
		DataEnd: v.DataEnd, Reconciling: v.reconciling(), MayHaveLost: v.Clone.Lost, Receiving: v.Clone.Inbound, Pinned: v.Move.pinned(),
	}
	if v.Clone.Filling() {
		out.MayHaveLost = v.copysets()
	}
	out.Rests = s.cat.Rests(v)
	if s.cat.o.Store.Uptime.Now() < v.Restore.Grace || v.Restore.Grace == 0 && v.Restore.Recent(s.cat.o.Now()) {
		out.KeepBelow = v.Restore.Above
	}
	return out
}

func (s snapshotVolumes) Trashed() []layout.VolumeID {
	return slices.Collect(maps.Keys(s.cat.Trash.mu.volumes))
}

func (s snapshotVolumes) Awaited(b layout.Base) bool { return s.cat.awaited.Has(b) }

func (s snapshotVolumes) Admit(id layout.VolumeID, op Operation) error {
	return s.cat.Admit(s.cat.Volumes.any(id), op)
}
