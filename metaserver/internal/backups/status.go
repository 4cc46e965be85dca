package backups

import (
	"cmp"
	"maps"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Describe sets the backups in the messages of volumes. A nil Backups sets none.
func (b *Backups) Describe(volumes ...*metav1.Volume) {
	if b == nil || len(b.o.Jobs.Repositories.All()) == 0 {
		return
	}
	b.mu.RLock()
	defer b.mu.RUnlock()
	repositories := b.o.Jobs.Repositories.All()
	running := b.backupJobs()
	for _, m := range volumes {
		v := b.o.Catalog.Volumes.Record(layout.VolumeID(m.GetId()))
		if v == nil {
			continue
		}
		family := Family(v)
		c := b.o.Catalog.Snapshots.Schedules.Of(v.ID)
		for _, repository := range repositories {
			l := b.list(repository.Name)
			s := &metav1.BackupStatus{Repository: l.repository, Backups: uint32(len(l.chains[family])), Error: l.families[family].Failure.Text}
			if r := l.latest(family); r != nil {
				s.Last, s.LastUnixMs = r.ID, r.member(family).TakenUnixMs
			}
			if queued := running[jobs.FamilyKey(l.repository, family)]; len(queued) > 0 {
				s.Job = queued[0].ID
			}
			scheduled := c != nil && c.Backup != nil && !b.o.Catalog.Rests(v) && c.Backup.Repository == l.repository
			if scheduled {
				s.Paused = b.o.Catalog.Snapshots.Schedules.Paused(c)
			}
			s.Overdue = scheduled && s.GetPaused() == "" && b.late(c, v) && b.watch.holds(scheduleKey("late", c), b.o.Now(), alarmAfter)
			if scheduled || s.GetBackups() > 0 || s.GetJob() != 0 || s.GetError() != "" {
				m.Backups = append(m.Backups, s)
			}
		}
	}
}

// LastBackup is the backup with the newest data of a volume in a repository.
type LastBackup struct {
	Volume, Repository string
	VolumeID           layout.VolumeID
	// TakenUnixMs is 0 if a schedule has yet to make the first one.
	TakenUnixMs int64
}

// JobTotal counts the jobs of one kind that have ended with one outcome in this term.
type JobTotal struct {
	Kind, Outcome     string
	Jobs, Transferred uint64
}

// Metrics holds the values of the metrics about backups.
type Metrics struct {
	Last     []LastBackup
	Ended    []JobTotal
	Standbys []*metav1.Standby
}

// Metrics returns the current values.
func (b *Backups) Metrics() (out Metrics) {
	out.Standbys = b.standbys()
	b.countJobs()
	b.watch.Lock()
	out.Ended = slices.SortedFunc(maps.Values(b.watch.totals), func(a, b JobTotal) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Outcome, b.Outcome))
	})
	b.watch.Unlock()
	var volumes []*metav1.Volume
	b.mu.RLock()
	for v := range b.o.Catalog.Volumes.Each() {
		if !b.o.Catalog.Rests(v) && v.Clone.Inbound.Kind == "" && len(b.mu.lists) > 0 {
			volumes = append(volumes, &metav1.Volume{Id: uint64(v.ID), Name: v.Name})
		}
	}
	b.mu.RUnlock()
	b.Describe(volumes...)
	for _, v := range volumes {
		for _, s := range v.GetBackups() {
			out.Last = append(out.Last, LastBackup{v.GetName(), s.GetRepository(), layout.VolumeID(v.GetId()), s.GetLastUnixMs()})
		}
	}
	return out
}

// countJobs adds the jobs that have ended since its last call to the totals. The first call only notes which have.
func (b *Backups) countJobs() {
	b.watch.Lock()
	defer b.watch.Unlock()
	counted := map[uint64]bool{}
	for _, j := range b.o.Jobs.List(true) {
		if j.GetEndedUnixMs() == 0 {
			continue
		}
		counted[j.GetId()] = true
		if b.watch.counted != nil && !b.watch.counted[j.GetId()] {
			key := j.GetKind() + " " + j.GetState()
			t := b.watch.totals[key]
			b.watch.totals[key] = JobTotal{j.GetKind(), j.GetState(), t.Jobs + 1, t.Transferred + j.GetTransferred()}
		}
	}
	b.watch.counted = counted
}

func (b *Backups) standbys() []*metav1.Standby {
	if b.o.Standbys == nil {
		return nil
	}
	return b.o.Standbys()
}
