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
	// ReconcileErrors has the volumes whose reconciliation cannot finish, each with the reason.
	ReconcileErrors map[layout.VolumeID]string
}

// View returns the present state.
func (n *Namespace) View() *View {
	n.w.RLock()
	defer n.w.RUnlock()
	v := n.view(slices.Collect(maps.Values(n.Volumes.mu.records)), n.Trash.oldest(), slices.Collect(maps.Values(n.Targets.mu.targets)))
	v.Snapshots = n.Snapshots.Summaries()
	return v
}

// ViewOf returns the present state of a few volumes, and the targets that map them. It has no trash.
func (n *Namespace) ViewOf(ids ...layout.VolumeID) *View {
	n.w.RLock()
	defer n.w.RUnlock()
	var volumes []*VolumeRecord
	summaries := map[layout.VolumeID]snapshots.Summary{}
	for _, id := range ids {
		if r := n.Volumes.mu.records[id]; r != nil {
			volumes, summaries[id] = append(volumes, r), n.Snapshots.Summary(id)
		}
	}
	v := n.view(volumes, nil, slices.DeleteFunc(slices.Collect(maps.Values(n.Targets.mu.targets)), func(t *TargetRecord) bool {
		return !slices.ContainsFunc(t.LUNs, func(l LUN) bool { return slices.Contains(ids, l.Volume) })
	}))
	v.Snapshots = summaries
	return v
}

// view makes a View without Snapshots, and takes over the lists. The caller holds the lock.
func (n *Namespace) view(volumes, trash []*VolumeRecord, targets []*TargetRecord) *View {
	v := &View{
		Volumes: volumes, Trash: trash, Targets: targets, Mapped: map[layout.VolumeID][]string{}, WorkErrors: n.Clones.Errors(),
		Sanitizing: map[layout.VolumeID]*reservation.Sanitize{}, BaseNames: map[layout.Base]string{},
		ReconcileErrors: n.Restores.mu.errors,
	}
	for _, r := range slices.Concat(volumes, trash) {
		if b := r.Clone.Origin.Base(); b.Is() && v.BaseNames[b] == "" {
			v.BaseNames[b] = n.Snapshots.NameOf(b)
		}
		if res := n.Reservations.mu.records[r.ID]; res != nil && res.State.Sanitize != nil {
			v.Sanitizing[r.ID] = res.State.Sanitize
		}
	}
	slices.SortFunc(volumes, func(a, b *VolumeRecord) int {
		switch {
		case a.Deleting != b.Deleting && b.Deleting:
			return -1
		case a.Deleting != b.Deleting:
			return 1
		}
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})
	slices.SortFunc(targets, func(a, b *TargetRecord) int { return cmp.Compare(a.IQN, b.IQN) })
	for _, t := range targets {
		for _, l := range t.LUNs {
			v.Mapped[l.Volume] = append(v.Mapped[l.Volume], t.IQN+"/"+strconv.FormatUint(uint64(l.LUN), 10))
		}
	}
	return v
}
