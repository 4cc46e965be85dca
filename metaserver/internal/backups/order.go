package backups

import (
	"cmp"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/backuporder"
)

// OfEarlierSnapshot is as in backuporder.Age.
func OfEarlierSnapshot(b *metav1.VolumeBackup) bool {
	return ageOf(b).OfEarlierSnapshot()
}

func ageOf(b *metav1.VolumeBackup) backuporder.Age {
	return backuporder.Age{ID: b.GetRef().GetId(), Scheduled: b.GetScheduled(), TakenUnixMs: b.GetTakenUnixMs()}
}

// age returns the age of a backup, which is that of each member.
func (r *backup) age() backuporder.Age {
	return backuporder.Age{ID: r.ID, Scheduled: r.Scheduled, TakenUnixMs: r.Members[0].TakenUnixMs}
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
		best = append(best, backuporder.Latest(sorted, func(g []*metav1.VolumeBackup) backuporder.Age { return ageOf(g[0]) }))
	}
	return slices.MaxFunc(best, func(a, b []*metav1.VolumeBackup) int {
		return cmp.Or(cmp.Compare(a[0].GetTakenUnixMs(), b[0].GetTakenUnixMs()), byID(a, b))
	})
}
