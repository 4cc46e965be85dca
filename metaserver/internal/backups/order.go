package backups

import (
	"cmp"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/backuporder"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// numbers is the package's record among the ids.
type numbers struct {
	// RemovedBelow is above the cuts of all backups in repositories that have been removed, and may be added again.
	RemovedBelow uint64 `json:"removed_below,omitempty"`
}

// AgeOf returns what orders a backup among those of its cluster.
func AgeOf(b *metav1.VolumeBackup) backuporder.Age {
	return backuporder.Age{
		ID: b.GetRef().GetId(), Sequence: b.GetSequence(), MaybeOlder: b.GetMaybeOlder(), Scheduled: b.GetScheduled(), TakenUnixMs: b.GetTakenUnixMs(),
	}
}

// age returns the age of a backup, which is that of each member.
func (r *backup) age() backuporder.Age {
	m := &r.Members[0]
	return backuporder.Age{ID: r.ID, Sequence: m.Sequence, MaybeOlder: m.MaybeOlder, Scheduled: r.Scheduled, TakenUnixMs: m.TakenUnixMs}
}

// maybeOlder reports whether a backup of newer data than a cut of volumes may have been started, in any repository. The
// caller holds the turn.
func (b *Backups) maybeOlder(volumes []*catalog.VolumeRecord, cut uint64) bool {
	if cut < max(b.o.Era, b.numbers.Next().RemovedBelow) { // the lost metadata or a removed repository may have one
		return true
	}
	for version := range b.mu.reads {
		if version.Version > cut && slices.ContainsFunc(volumes, func(v *catalog.VolumeRecord) bool { return v.ID == version.Volume }) {
			return true
		}
	}
	for _, v := range volumes {
		r := b.snapshot(layout.Base{Volume: v.ID, Version: cut})
		for _, l := range b.mu.lists {
			if l.families[Family(v)].Highest > cut || b.compareWithLatest(r, l, Family(v)) < 0 {
				return true
			}
		}
	}
	return false
}

// compareWithLatest is like backuporder.Compare for a snapshot and the latest backup of its family. The caller holds the turn
// or the lock.
func (b *Backups) compareWithLatest(r *snapshots.Record, l *list, family string) int {
	latest := l.latest(family)
	if latest == nil || latest.FromCopy { // the cuts of a copy have no order with these
		return 1
	}
	m := latest.member(family)
	switch cut := cmp.Or(m.Sequence, m.Source.Version); {
	case cut >= b.o.Catalog.Snapshots.NextNumber(): // from a history that all machines have lost
		return 1
	case cut != 0:
		return cmp.Compare(r.Cut, cut)
	case r.ForBackup:
		return 1
	}
	return b.compareUnnumbered(r, m.TakenUnixMs)
}

// afterOrigin reports whether a snapshot was taken after its volume was last restored or promoted.
func (b *Backups) afterOrigin(r *snapshots.Record) bool {
	switch o := b.mu.origins[r.Volume]; {
	case o == nil:
		return true
	case o.NextCut == 0:
		return b.compareUnnumbered(r, o.SinceUnixMs) > 0
	default:
		return r.Cut >= o.NextCut
	}
}

// latestAnywhere returns the backup with the newest data of a family in all repositories, or nil.
func (b *Backups) latestAnywhere(family string) (best *backup) {
	for _, repository := range b.o.Jobs.Repositories.All() {
		if r := b.list(repository.Name).latest(family); r != nil && (best == nil || backuporder.Compare(r.age(), best.age()) > 0) {
			best = r
		}
	}
	return best
}

// latest returns the listed backup with the newest data of a family, or nil.
func (l *list) latest(family string) *backup {
	return backuporder.Latest(l.chains[family], (*backup).age)
}

// latestOf returns the listed backup with the newest data of a selected volume, or nil.
func (l *list) latestOf(f volumeFilter) *backup {
	var all []*backup
	for _, r := range l.backups {
		if r.State == listed && r.has(f) {
			all = append(all, r)
		}
	}
	slices.SortFunc(all, func(a, b *backup) int { return cmp.Compare(a.ID, b.ID) })
	return backuporder.Latest(all, (*backup).age)
}

// latestGroup returns the group with the newest data. There is at least one, and all are of one cluster.
func latestGroup(groups [][]*metav1.VolumeBackup) []*metav1.VolumeBackup {
	byID := func(a, b []*metav1.VolumeBackup) int {
		return cmp.Compare(a[0].GetRef().GetId(), b[0].GetRef().GetId())
	}
	repositories := map[string][][]*metav1.VolumeBackup{}
	for _, g := range slices.SortedFunc(slices.Values(groups), byID) {
		repositories[g[0].GetRepository()] = append(repositories[g[0].GetRepository()], g)
	}
	var best [][]*metav1.VolumeBackup
	for _, sorted := range repositories {
		best = append(best, backuporder.Latest(sorted, func(g []*metav1.VolumeBackup) backuporder.Age { return AgeOf(g[0]) }))
	}
	return slices.MaxFunc(best, func(a, b []*metav1.VolumeBackup) int {
		return cmp.Or(backuporder.Compare(AgeOf(a[0]), AgeOf(b[0])), byID(a, b))
	})
}
