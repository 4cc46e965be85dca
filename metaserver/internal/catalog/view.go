package catalog

import (
	"cmp"
	"maps"
	"slices"
	"strconv"

	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// View is the state of the catalog at one instant. The caller must not modify its records.
type View struct {
	Volumes []*VolumeRecord // sorted by name, those being deleted last
	Trash   []*VolumeRecord // in order of expiry
	Targets []*TargetRecord // sorted by name
	Mapped  map[layout.VolumeID][]string
	// Sanitizing holds the SANITIZE operations that are unfinished; see stored_old.go.
	Sanitizing map[layout.VolumeID]*reservation.Sanitize
	// Snapshots is by VolumeRecord.CopyID, and MoveTroubles by Move.ID.
	Snapshots    map[layout.VolumeID]snapshots.Summary
	MoveTroubles map[layout.VolumeID]MoveTrouble
	// BaseNames maps each base of a volume to VOLUME@NAME, or to "" if it is deleted. WorkErrors is
	// snapshots.Clones.Errors.
	BaseNames  map[layout.Base]string
	WorkErrors map[layout.VolumeID]string
	// BaseOwners maps each of those bases to snapshots.Snapshots.OwnerOf its copy.
	BaseOwners map[layout.Base]layout.VolumeID
	// Fills has the state of each fill.
	Fills map[layout.VolumeID]*FillStatus
	// Losses has the last count of each volume with lost blocks.
	Losses map[layout.VolumeID]*snapshots.Loss
	// ReconcileErrors maps each volume whose reconciliation cannot finish to the reason.
	ReconcileErrors map[layout.VolumeID]string
	// Unrecorded are the copies of volumes that copysets had after the last restore, and that the metadata lacked then.
	Unrecorded []layout.VolumeID
}

// View returns the current state.
func (cat *Catalog) View() *View {
	cat.w.RLock()
	defer cat.w.RUnlock()
	v := cat.view(slices.Clone(cat.Volumes.mu.sorted), cat.Trash.oldest(), slices.Collect(maps.Values(cat.Targets.mu.targets)))
	v.Snapshots = cat.Snapshots.Summaries()
	v.Unrecorded = cat.Discovery.mu.rec.Unrecorded
	return v
}

// ViewOf returns the current state of the given volumes and of the targets that map them. It omits the trash.
func (cat *Catalog) ViewOf(ids ...layout.VolumeID) *View {
	cat.w.RLock()
	defer cat.w.RUnlock()
	var volumes []*VolumeRecord
	summaries := map[layout.VolumeID]snapshots.Summary{}
	for _, id := range ids {
		if r := cat.Volumes.mu.records[id]; r != nil {
			volumes = append(volumes, r)
			summaries[r.CopyID()] = cat.Snapshots.Summary(id)
		}
	}
	v := cat.view(volumes, nil, cat.Targets.mapping(ids...))
	v.Snapshots = summaries
	return v
}

// ViewOfTrash returns the current state of the volumes in the trash, and of no others.
func (cat *Catalog) ViewOfTrash() *View {
	cat.w.RLock()
	defer cat.w.RUnlock()
	v := cat.view(nil, cat.Trash.oldest(), nil)
	v.Snapshots = map[layout.VolumeID]snapshots.Summary{}
	for _, r := range v.Trash {
		v.Snapshots[r.CopyID()] = cat.Snapshots.Summary(r.ID)
	}
	return v
}

// view builds a View without Snapshots, and takes ownership of the slices. The caller holds the lock.
func (cat *Catalog) view(volumes, trash []*VolumeRecord, targets []*TargetRecord) *View {
	v := &View{
		Volumes: volumes, Trash: trash, Targets: targets, Mapped: map[layout.VolumeID][]string{}, WorkErrors: cat.Clones.Errors(),
		Sanitizing: map[layout.VolumeID]*reservation.Sanitize{}, BaseNames: map[layout.Base]string{}, BaseOwners: map[layout.Base]layout.VolumeID{},
		ReconcileErrors: cat.Reconciler.mu.errors, Losses: cat.Clones.Losses.Last(), MoveTroubles: maps.Clone(cat.Moves.mu.troubles),
		Fills: cat.Fills.mu.status,
	}
	for _, r := range slices.Concat(volumes, trash) {
		if b := r.Clone.Origin.Base(); b.Is() && v.BaseNames[b] == "" {
			v.BaseNames[b] = cat.Snapshots.NameOf(b)
			v.BaseOwners[b] = cat.Snapshots.OwnerOf(b.Volume)
		}
		if res := cat.Reservations.mu.records[r.ID]; res != nil && res.State.Sanitize != nil {
			v.Sanitizing[r.ID] = res.State.Sanitize
		}
	}
	slices.SortFunc(volumes, compareVolumes)
	slices.SortFunc(targets, func(a, b *TargetRecord) int { return cmp.Compare(a.IQN, b.IQN) })
	for _, t := range targets {
		for _, l := range t.LUNs {
			v.Mapped[l.Volume] = append(v.Mapped[l.Volume], t.IQN+"/"+strconv.FormatUint(uint64(l.LUN), 10))
		}
	}
	return v
}
