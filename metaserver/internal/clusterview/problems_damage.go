package clusterview

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// damagedMax bounds the damaged blocks that are taken from one report.
const damagedMax = 1000

// damageProblems raises the alarms about blocks that no replica could repair.
func (p *problems) damageProblems(storedCopies func() map[layout.VolumeID]*catalog.StoredCopy) {
	for _, c := range p.Cluster.Chunkservers {
		scrub := p.m.Scrubs[c.ID]
		if scrub.GetUnrepairable() == 0 || !c.Up {
			continue
		}
		count := fmt.Sprint(scrub.GetUnrepairable())
		ranges := DamagedRanges(scrub, storedCopies())
		if len(ranges) > 0 { // 0.3.0 reports none
			count += " (" + listRanges(ranges) + ")"
		}
		p.raise(alarm.BlocksDamaged, alarm.With{"chunkserver": c.ID, "disk": diskName(c), "count": count})
		if len(ranges) == 0 {
			p.advise(p.unrecordedDamageRemedy(scrub))
		}
	}
}

// unrecordedDamageRemedy returns the remedy for damaged blocks of a volume that is not in the metadata, if there are any.
func (p *View) unrecordedDamageRemedy(scrub *metav1.Scrubbing) action.Remedy {
	unrecorded := p.unrecordedVolumes()
	for i, id := range unrecorded {
		inVolume := func(b *metav1.DamagedBlock) bool { return b.GetVolume() == uint64(id) }
		if !slices.ContainsFunc(scrub.GetDamaged(), inVolume) {
			continue
		}
		owner := fmt.Sprintf("They belong to volume %d, which is not in the restored metadata.", id)
		// The reports do not name the base of a clone, but a clone has a higher id than its base. The newest one is no base
		// itself, so its purge always frees it.
		var purges []action.Text
		for _, later := range slices.Backward(unrecorded[i+1:]) {
			if p.Cluster.Kept[later].Based {
				purges = append(purges, action.VolumePurge.With(later))
			}
		}
		if len(purges) == 0 {
			return action.Remedy{
				action.Words(owner),
				action.Format("If no newer metadata backup has it, free its space (%s).", action.VolumePurge.With(id).If(action.Checked)),
			}
		}
		purges = append(purges, action.VolumePurge.With(id))
		return action.Remedy{
			action.Words(owner + " Its clones keep its blocks. " +
				"Some clones are not in the metadata either, but they may be clones of other volumes."),
			action.Format("If no newer metadata backup has them, free their space one at a time until this alarm ends (%s).",
				action.Join(first(purges, listMax), ", then ").If(action.Checked)),
		}
	}
	return nil
}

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

// listRanges formats the first few ranges.
func listRanges(ranges []*metav1.DamagedRange) string {
	var all []string
	for _, r := range first(ranges, listMax) {
		all = append(all, fmt.Sprintf("%d bytes at offset %d of %s", r.GetLength(), r.GetOffset(), r.GetOwner()))
	}
	if more := len(ranges) - listMax; more > 0 {
		all = append(all, fmt.Sprintf("and %d more %s", more, one(more, "range", "ranges")))
	}
	return strings.Join(all, ", ")
}
