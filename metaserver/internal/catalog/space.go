package catalog

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Holder is a volume that has blocks on the disks, with the records that keep its versions alive. A version lives as
// long as its snapshot exists or anything inherits from it, even if the volume is permanently deleted.
type Holder struct {
	// ID is that of the volume's copy.
	ID layout.VolumeID
	// Record is nil if the volume is permanently deleted, or has moved to another copy.
	Record *VolumeRecord
	// Snapshots are those that are not deleted, oldest first.
	Snapshots []*snapshots.Record
	// Moving are the versions that only a running move keeps: its temporary ones, and snapshots that were deleted.
	Moving []uint64
	// Users has the versions that are inherited from, directly or through other bases.
	Users map[uint64][]User
	// Content is the space of the current content, and Kept the space that only versions use, in bytes per replica.
	// Holders leaves them to the caller.
	Content, Kept uint64
}

// User inherits from a version. It is a volume's snapshot, or its current content if Snapshot is nil.
type User struct {
	Volume   *VolumeRecord
	Snapshot *snapshots.Record
}

// Holders returns all volumes, including those in the trash and permanently deleted ones that are still inherited from.
func (cat *Catalog) Holders() map[layout.VolumeID]*Holder {
	cat.w.RLock()
	defer cat.w.RUnlock()
	all := map[layout.VolumeID]*Holder{}
	get := func(id layout.VolumeID) *Holder {
		if all[id] == nil {
			all[id] = &Holder{ID: id}
		}
		return all[id]
	}
	use := func(bases []layout.Base, u User) {
		for _, b := range bases {
			h := get(b.Volume)
			if h.Users == nil {
				h.Users = map[uint64][]User{}
			}
			h.Users[b.Version] = append(h.Users[b.Version], u)
		}
	}
	for _, table := range []map[layout.VolumeID]*VolumeRecord{cat.Volumes.mu.records, cat.Trash.mu.volumes} {
		for _, v := range table {
			if v.Deleting {
				continue
			}
			h := get(v.CopyID())
			h.Record, h.Snapshots = v, cat.Snapshots.Existing(v.ID)
			use(v.Clone.Bases(), User{Volume: v})
			for _, r := range h.Snapshots {
				use(r.Bases, User{v, r})
			}
		}
	}
	for _, v := range cat.Moves.mu.running {
		h := get(v.CopyID())
		h.Moving = slices.DeleteFunc(v.Move.pinned(), func(n uint64) bool { return h.Snapshot(n) != nil || len(h.Users[n]) > 0 })
	}
	return all
}

// Snapshot returns the snapshot of a version, or nil if it is deleted.
func (h *Holder) Snapshot(version uint64) *snapshots.Record {
	i, ok := slices.BinarySearchFunc(h.Snapshots, version, func(r *snapshots.Record, n uint64) int { return cmp.Compare(r.Cut, n) })
	if !ok {
		return nil
	}
	return h.Snapshots[i]
}

// copysets returns the copysets that may have blocks of the volume. A clone is in the copysets of its bases.
func (h *Holder) copysets() (out []layout.CopysetID) {
	if h.Record != nil {
		return h.Record.copysets()
	}
	for _, users := range h.Users {
		out = append(out, users[0].Volume.copysets()...)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// Count returns the space of a volume's versions, or nil if it is not known before ctx is done. The count then
// continues in the background.
func (cat *Catalog) Count(ctx context.Context, h *Holder) *snapshots.SpaceCount {
	if cat.o.Counter == nil {
		return nil
	}
	m := &layout.Map{Volume: h.ID, Ranges: []layout.Range{{Copysets: h.copysets()}}}
	var known []snapshots.Version
	for _, r := range h.Snapshots {
		if r.State == snapshots.Ready {
			known = append(known, snapshots.Version{Cut: r.Cut, Map: r.Map(&snapshots.Volume{Map: h.Record.layoutMap()})})
		}
	}
	if c, good := cat.o.Counter.Count(ctx, m, known); good && c.Err == nil {
		return &c
	}
	return nil
}

// Inherited returns the base of a volume, for snapshots.CountInherited.
func (v *VolumeRecord) Inherited() snapshots.Version { return v.Clone.Origin.Inherited(v.layoutMap()) }

// Freed returns the bytes per replica that become free once some versions are gone. If goes is true for
// snapshots.Content, the current content goes too. It calls count only if the result depends on which blocks the
// versions share. If that returns nil, known is false.
func (h *Holder) Freed(goes func(version uint64) bool, count func(*Holder) *snapshots.SpaceCount) (bytes uint64, known bool) {
	versions := slices.AppendSeq(slices.Clone(h.Moving), maps.Keys(h.Users))
	for _, r := range h.Snapshots {
		versions = append(versions, r.Cut)
	}
	most := h.Kept
	content := goes(snapshots.Content)
	if content {
		most += h.Content
	}
	some := slices.ContainsFunc(versions, goes)
	all := !slices.ContainsFunc(versions, func(n uint64) bool { return !goes(n) })
	switch {
	case all && (some || content):
		return most, true
	case most == 0 || !some && (!content || h.Content == 0):
		return 0, true
	}
	c := count(h)
	if c == nil {
		return 0, false
	}
	return min(c.Freed(goes, h.Content), most), true
}

// Purged returns what goes, for Freed, once all volumes for which inTrash is true are purged. It also returns the
// volumes that have to be purged for that, by id.
func (h *Holder) Purged(inTrash func(*VolumeRecord) bool) (goes func(version uint64) bool, volumes []*VolumeRecord) {
	own := h.Record != nil && inTrash(h.Record)
	goes = func(version uint64) bool {
		users := h.Users[version]
		if len(users) == 0 || !own && h.Snapshot(version) != nil {
			return own
		}
		return !slices.ContainsFunc(users, func(u User) bool { return !inTrash(u.Volume) })
	}
	if own {
		volumes = append(volumes, h.Record)
	}
	for version, users := range h.Users {
		if goes(version) {
			for _, u := range users {
				volumes = append(volumes, u.Volume)
			}
		}
	}
	slices.SortFunc(volumes, func(a, b *VolumeRecord) int { return cmp.Compare(a.ID, b.ID) })
	return goes, slices.Compact(volumes)
}
