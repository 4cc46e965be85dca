package catalog

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// targetIndex finds targets without a search through all of them. The Writer's lock guards it.
type targetIndex struct {
	// byVolume has the sorted names of the targets that map each volume.
	byVolume map[layout.VolumeID][]string
	// raise has the TargetRecord.Raise lists that are not empty.
	raise map[string][]layout.VolumeID
}

// setLocked replaces the record of a target in memory, or removes it if t is nil.
func (ts *Targets) setLocked(iqn string, t *TargetRecord) {
	index := &ts.mu.index
	ts.cat.changes.target(iqn, ts.mu.targets[iqn])
	ts.cat.changes.target(iqn, t)
	ts.cat.Describer.targetChanged(ts.mu.targets[iqn], t)
	if old := ts.mu.targets[iqn]; old != nil {
		for _, l := range old.LUNs {
			index.byVolume[l.Volume] = slices.DeleteFunc(index.byVolume[l.Volume], func(name string) bool { return name == iqn })
			if len(index.byVolume[l.Volume]) == 0 {
				delete(index.byVolume, l.Volume)
			}
		}
	}
	delete(index.raise, iqn)
	if t == nil {
		delete(ts.mu.targets, iqn)
		return
	}
	ts.mu.targets[iqn] = t
	for _, l := range t.LUNs {
		if i, found := slices.BinarySearch(index.byVolume[l.Volume], iqn); !found {
			index.byVolume[l.Volume] = slices.Insert(index.byVolume[l.Volume], i, iqn)
		}
	}
	if len(t.Raise) > 0 {
		index.raise[iqn] = t.Raise
	}
}

// listed returns the non-empty TargetRecord.Raise lists by target name. The caller holds the turn or the lock.
func (ts *Targets) listed() map[string][]layout.VolumeID { return maps.Clone(ts.mu.index.raise) }

// mapping returns the targets that map any of the volumes, sorted by name. The caller holds the turn or the lock.
func (ts *Targets) mapping(volumes ...layout.VolumeID) (out []*TargetRecord) {
	var names []string
	for _, id := range volumes {
		names = append(names, ts.mu.index.byVolume[id]...)
	}
	slices.Sort(names)
	for _, iqn := range slices.Compact(names) {
		out = append(out, ts.mu.targets[iqn])
	}
	return out
}

// mapped returns the LUNs of a volume as "IQN/LUN". The caller holds the turn or the lock.
func (ts *Targets) mapped(id layout.VolumeID) []string {
	var out []string
	for _, t := range ts.mapping(id) {
		for _, l := range t.LUNs {
			if l.Volume == id {
				out = append(out, fmt.Sprintf("%s/%d", t.IQN, l.LUN))
			}
		}
	}
	slices.Sort(out)
	return out
}

// List returns the targets, sorted by name. With a scope, it returns those that map volumes of the scope, and no others.
func (ts *Targets) List(s *Scope) []*TargetRecord {
	ts.mu.RLock()
	defer ts.mu.RUnlock()
	if s == nil {
		return slices.SortedFunc(maps.Values(ts.mu.targets), func(a, b *TargetRecord) int { return strings.Compare(a.IQN, b.IQN) })
	}
	all := ts.mapping(IDs(ts.cat.Volumes.covered(s))...)
	return slices.DeleteFunc(all, func(t *TargetRecord) bool { return !ts.cat.coversLUNs(s, t) })
}
