package namespace

import (
	"cmp"
	"maps"
	"slices"
	"strconv"

	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// View is the state of the namespace at one moment. The caller must not change the records in it.
type View struct {
	Volumes []*VolumeRecord // by name, those being deleted last
	Trash   []*VolumeRecord // the next to be purged first
	Targets []*TargetRecord // by name
	Mapped  map[layout.VolumeID][]string
	// Sanitizing holds the SANITIZEs that are under way or have failed.
	Sanitizing map[layout.VolumeID]*reservation.Sanitize
	Snapshots  map[layout.VolumeID]snapshots.Summary
	// BaseNames has VOLUME@NAME of the bases of volumes, empty for a deleted one. WorkErrors is clones.Clones.Errors.
	BaseNames  map[layout.Base]string
	WorkErrors map[layout.VolumeID]string
}

// View returns the present state.
func (n *Namespace) View() *View {
	n.w.RLock()
	defer n.w.RUnlock()
	v := &View{Trash: n.Trash.oldest(), Mapped: map[layout.VolumeID][]string{}, Sanitizing: map[layout.VolumeID]*reservation.Sanitize{}}
	v.Snapshots, v.WorkErrors, v.BaseNames = n.Snapshots.Summaries(), n.Clones.Errors(), map[layout.Base]string{}
	for r := range n.Volumes.all() {
		if b := r.Clone.Origin.Base(); b.Is() && v.BaseNames[b] == "" {
			v.BaseNames[b] = n.Snapshots.NameOf(b)
		}
	}
	for id, r := range n.Reservations.mu.records {
		if r.State.Sanitize != nil {
			v.Sanitizing[id] = r.State.Sanitize
		}
	}
	v.Volumes = slices.SortedFunc(maps.Values(n.Volumes.mu.records), func(a, b *VolumeRecord) int {
		switch {
		case a.Deleting != b.Deleting && b.Deleting:
			return -1
		case a.Deleting != b.Deleting:
			return 1
		}
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})
	v.Targets = slices.SortedFunc(maps.Values(n.Targets.mu.targets), func(a, b *TargetRecord) int { return cmp.Compare(a.IQN, b.IQN) })
	for _, t := range v.Targets {
		for _, l := range t.LUNs {
			v.Mapped[l.Volume] = append(v.Mapped[l.Volume], t.IQN+"/"+strconv.FormatUint(uint64(l.LUN), 10))
		}
	}
	return v
}
