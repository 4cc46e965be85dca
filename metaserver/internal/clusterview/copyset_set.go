package clusterview

import (
	"cmp"
	"iter"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// copysetSet is a set of copysets, as ascending runs of consecutive ids. A healthy cluster has few runs, so checking a
// volume takes two comparisons for each of its copysets. A metadata restore leaves gaps too large for a bitmap.
type copysetSet []idRun

// idRun has the ids from first to last, both included.
type idRun struct{ first, last layout.CopysetID }

// copysetsWhere returns the copysets that meet a condition.
func (p *View) copysetsWhere(meets func(topology.Copyset) bool) (set copysetSet) {
	var ids []layout.CopysetID
	for _, c := range p.Cluster.Copysets {
		if meets(c) {
			ids = append(ids, c.Record.ID)
		}
	}
	slices.Sort(ids)
	for _, id := range ids {
		if n := len(set); n > 0 && set[n-1].last+1 == id {
			set[n-1].last = id
		} else {
			set = append(set, idRun{id, id})
		}
	}
	return set
}

// lacking yields the copysets of a volume that are not in the set, some of them repeatedly.
func (s copysetSet) lacking(v *catalog.VolumeRecord) iter.Seq[layout.CopysetID] {
	return func(yield func(layout.CopysetID) bool) {
		run := idRun{first: 1} // empty
		for _, r := range v.Ranges {
			for _, id := range r.Copysets {
				if run.first <= id && id <= run.last {
					continue
				}
				i, _ := slices.BinarySearchFunc(s, id, func(r idRun, id layout.CopysetID) int { return cmp.Compare(r.last, id) })
				if i < len(s) && s[i].first <= id {
					run = s[i]
				} else if !yield(id) {
					return
				}
			}
		}
	}
}

// covers reports whether the set has all copysets of a volume.
func (s copysetSet) covers(v *catalog.VolumeRecord) bool {
	for range s.lacking(v) {
		return false
	}
	return true
}
