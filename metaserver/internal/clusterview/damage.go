package clusterview

import (
	"cmp"
	"maps"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// damagedMax bounds the damaged blocks that are taken from one report.
const damagedMax = 1000

// DamagedRanges returns the damaged blocks of a report as ranges of volumes and snapshots. The owners are in descending
// order, so volumes come first.
func DamagedRanges(scrub *metav1.Scrubbing, storedCopies map[layout.VolumeID]*catalog.StoredCopy) (out []*metav1.DamagedRange) {
	type block struct {
		owner  string
		offset uint64
	}
	var all []block
	owners := map[layout.Base]damageOwner{}
	for _, b := range first(scrub.GetDamaged(), damagedMax) {
		base := layout.Base{Volume: layout.VolumeID(b.GetVolume()), Version: b.GetContentVersion()}
		owner, known := owners[base]
		if !known {
			owner = ownerOf(storedCopies[base.Volume], base.Version)
			owners[base] = owner
		}
		if owner.volume != nil {
			offset := owner.volume.Content().Map.Offset(b.GetChunk(), b.GetBlock()*layout.BlockSize)
			all = append(all, block{owner.name, uint64(offset)})
		}
	}
	slices.SortFunc(all, func(a, b block) int {
		return cmp.Or(cmp.Compare(b.owner, a.owner), cmp.Compare(a.offset, b.offset))
	})
	var last *metav1.DamagedRange
	for _, b := range slices.Compact(all) {
		if last.GetOwner() != b.owner || last.GetOffset()+last.GetLength() != b.offset {
			last = &metav1.DamagedRange{Owner: b.owner, Offset: b.offset}
			out = append(out, last)
		}
		last.Length += layout.BlockSize
	}
	return out
}

// damageOwner is what a damaged block belongs to. volume has its geometry, and is nil if nothing uses the block any more.
type damageOwner struct {
	name   string
	volume *catalog.VolumeRecord
}

// ownerOf returns the volume or snapshot for a version, which is 0 for the current content. For a version that exists
// only as a base, it returns one of those that inherit from it.
func ownerOf(sc *catalog.StoredCopy, version uint64) damageOwner {
	if sc == nil {
		return damageOwner{}
	}
	v := sc.Record
	dependents := sc.Dependents[version]
	snapshot := sc.Snapshot(version)
	switch {
	case v == nil && len(dependents) == 0:
		return heirOf(slices.Concat(slices.Collect(maps.Values(sc.Dependents))...))
	case v == nil:
		return heirOf(dependents)
	case v.Trash != nil:
		return damageOwner{"deleted volume " + v.Name, v}
	case version == 0:
		return damageOwner{"volume " + v.Name, v}
	case snapshot != nil:
		return damageOwner{"snapshot " + v.Name + "@" + snapshot.Name, v}
	case len(dependents) > 0:
		return heirOf(dependents)
	}
	return damageOwner{"a deleted snapshot of volume " + v.Name, v}
}

// heirOf names one of the dependents of a base, of which there must be some. Volumes come before snapshots.
func heirOf(dependents []catalog.Dependent) damageOwner {
	var all []damageOwner
	for _, u := range dependents {
		name := "the base of volume " + u.Volume.Name
		if u.Snapshot != nil && u.Volume.Trash == nil {
			name = "the base of snapshot " + u.Volume.Name + "@" + u.Snapshot.Name
		}
		all = append(all, damageOwner{name, u.Volume})
	}
	return slices.MaxFunc(all, func(a, b damageOwner) int { return cmp.Compare(a.name, b.name) })
}
