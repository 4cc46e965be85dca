package health

import (
	"fmt"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// damageProblems raises the alarms about blocks that no replica could repair.
func (p *problems) damageProblems(storedCopies func() map[layout.VolumeID]*catalog.StoredCopy) {
	for _, c := range p.Cluster.Chunkservers {
		scrub := p.m.Scrubs[c.ID]
		if scrub.GetUnrepairable() == 0 || !c.Up {
			continue
		}
		count := fmt.Sprint(scrub.GetUnrepairable())
		ranges := clusterview.DamagedRanges(scrub, storedCopies())
		if len(ranges) > 0 {
			count += " (" + listRanges(ranges) + ")"
		}
		p.raise(alarm.BlocksDamaged, alarm.With{"chunkserver": c.ID, "disk": diskName(c), "count": count})
		if len(ranges) == 0 {
			p.advise(p.unrecordedDamageRemedy(scrub))
		}
	}
}

// unrecordedDamageRemedy returns the remedy for damaged blocks of a volume that is not in the metadata, if there are any.
func (p *cluster) unrecordedDamageRemedy(scrub *metav1.Scrubbing) action.Remedy {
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
