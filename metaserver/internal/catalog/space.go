package catalog

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// StoredCopy is a copy of a volume that has blocks on the disks, with the records that keep its versions alive. A version
// lives as long as its snapshot exists or anything inherits from it, even if the volume is permanently deleted.
type StoredCopy struct {
	// ID is that of the volume's copy.
	ID layout.VolumeID
	// Record is nil if the volume is permanently deleted, or has moved to another copy.
	Record *VolumeRecord
	// Snapshots are those that are not deleted, oldest first.
	Snapshots []*snapshots.Record
	// Moving are the versions that only a running move keeps: its temporary ones, and snapshots that were deleted.
	Moving []uint64
	// Dependents has the versions that are inherited from, directly or through other bases.
	Dependents map[uint64][]Dependent
	// Content is the space of the current content, and Kept the space that only versions use, in bytes per replica.
	// StoredCopies leaves them to the caller.
	Content, Kept uint64
}

// Dependent inherits from a version. It is a volume's snapshot, or its current content if Snapshot is nil.
type Dependent struct {
	Volume   *VolumeRecord
	Snapshot *snapshots.Record
}

// StoredCopies returns all volumes, including those in the trash and permanently deleted ones that are still inherited from.
func (cat *Catalog) StoredCopies() map[layout.VolumeID]*StoredCopy {
	cat.w.RLock()
	defer cat.w.RUnlock()
	all := map[layout.VolumeID]*StoredCopy{}
	get := func(id layout.VolumeID) *StoredCopy {
		if all[id] == nil {
			all[id] = &StoredCopy{ID: id}
		}
		return all[id]
	}
	use := func(bases []layout.Base, d Dependent) {
		for _, b := range bases {
			sc := get(b.Volume)
			if sc.Dependents == nil {
				sc.Dependents = map[uint64][]Dependent{}
			}
			sc.Dependents[b.Version] = append(sc.Dependents[b.Version], d)
		}
	}

	for _, table := range []map[layout.VolumeID]*VolumeRecord{cat.Volumes.mu.records, cat.Trash.mu.volumes} {
		for _, v := range table {
			if v.Deleting {
				continue
			}
			sc := get(v.CopyID())
			sc.Record, sc.Snapshots = v, cat.Snapshots.Existing(v.ID)
			use(v.Clone.Bases(), Dependent{Volume: v})
			for _, r := range sc.Snapshots {
				use(r.Bases, Dependent{v, r})
			}
		}
	}

	for _, v := range cat.Moves.mu.running {
		sc := get(v.CopyID())
		sc.Moving = slices.DeleteFunc(v.Move.pinned(), func(n uint64) bool { return sc.Snapshot(n) != nil || len(sc.Dependents[n]) > 0 })
	}
	return all
}

// Snapshot returns the snapshot of a version, or nil if it is deleted.
func (sc *StoredCopy) Snapshot(version uint64) *snapshots.Record {
	i, ok := slices.BinarySearchFunc(sc.Snapshots, version, func(r *snapshots.Record, n uint64) int { return cmp.Compare(r.Cut, n) })
	if !ok {
		return nil
	}
	return sc.Snapshots[i]
}

// copysets returns the copysets that may have blocks of the volume. A clone is in the copysets of its bases.
func (sc *StoredCopy) copysets() (out []layout.CopysetID) {
	if sc.Record != nil {
		return sc.Record.copysets()
	}
	for _, dependents := range sc.Dependents {
		out = append(out, dependents[0].Volume.copysets()...)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// Count returns the space of a volume's versions, or nil if it is not known before ctx is done. The count then
// continues in the background.
func (cat *Catalog) Count(ctx context.Context, sc *StoredCopy) *snapshots.SpaceCount {
	if cat.o.Counter == nil {
		return nil
	}
	m := &layout.Map{Volume: sc.ID, Ranges: []layout.Range{{Copysets: sc.copysets()}}}
	var known []snapshots.Version
	for _, r := range sc.Snapshots {
		if r.State == snapshots.Ready {
			known = append(known, snapshots.Version{Cut: r.Cut, Map: r.Map(&snapshots.Volume{Map: sc.Record.layoutMap()})})
		}
	}
	if c, good := cat.o.Counter.Count(ctx, m, known); good && c.Err == nil {
		return &c
	}
	return nil
}

// Inherited returns the base of a volume, for snapshots.CountInherited.
func (v *VolumeRecord) Inherited() snapshots.Version { return v.Clone.Origin.Inherited(v.layoutMap()) }

// Freed returns the bytes per replica that become free once some versions are deleted. If deleted is true for
// snapshots.Content, that includes the current content. It calls count only if the result depends on which blocks the
// versions share. If that returns nil, known is false.
func (sc *StoredCopy) Freed(deleted func(version uint64) bool, count func(*StoredCopy) *snapshots.SpaceCount) (bytes uint64, known bool) {
	versions := slices.AppendSeq(slices.Clone(sc.Moving), maps.Keys(sc.Dependents))
	for _, r := range sc.Snapshots {
		versions = append(versions, r.Cut)
	}
	most := sc.Kept
	content := deleted(snapshots.Content)
	if content {
		most += sc.Content
	}

	some := slices.ContainsFunc(versions, deleted)
	all := !slices.ContainsFunc(versions, func(n uint64) bool { return !deleted(n) })
	noneFreed := !some && (!content || sc.Content == 0)
	switch {
	case all && (some || content):
		return most, true
	case most == 0 || noneFreed:
		return 0, true
	}

	c := count(sc)
	if c == nil {
		return 0, false
	}
	return min(c.Freed(deleted, sc.Content), most), true
}

// Purged returns, for Freed, which versions are deleted once all volumes for which inTrash is true are purged. It also
// returns the volumes that have to be purged for that, by id.
func (sc *StoredCopy) Purged(inTrash func(*VolumeRecord) bool) (deleted func(version uint64) bool, volumes []*VolumeRecord) {
	own := sc.Record != nil && inTrash(sc.Record)
	deleted = func(version uint64) bool {
		dependents := sc.Dependents[version]
		hasLiveSnapshot := !own && sc.Snapshot(version) != nil
		if len(dependents) == 0 || hasLiveSnapshot {
			return own
		}
		return !slices.ContainsFunc(dependents, func(d Dependent) bool { return !inTrash(d.Volume) })
	}

	if own {
		volumes = append(volumes, sc.Record)
	}
	for version, dependents := range sc.Dependents {
		if deleted(version) {
			for _, d := range dependents {
				volumes = append(volumes, d.Volume)
			}
		}
	}
	slices.SortFunc(volumes, func(a, b *VolumeRecord) int { return cmp.Compare(a.ID, b.ID) })
	return deleted, slices.Compact(volumes)
}
