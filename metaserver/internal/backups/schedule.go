package backups

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// After a failure, a schedule's backups pause for retryMin, and then twice as long each time. The pause is at most
// retryMax before the same snapshot is tried again, and newRetryMax before a newer one.
const (
	retryMin    = 15 * time.Second
	retryMax    = time.Hour
	newRetryMax = 5 * time.Minute
)

// volumesOf is like scheduledVolumes, but returns none while the schedule is paused.
func (b *Backups) volumesOf(c *snapshots.Schedule) []*catalog.VolumeRecord {
	if c.Backup == nil || b.o.Catalog.Snapshots.Schedules.Paused(c) != "" {
		return nil
	}
	return b.scheduledVolumes(c)
}

// scheduledVolumes returns the volumes of a schedule that do not rest, sorted by name. It returns none if the schedule makes
// no backups. The caller holds the turn or the lock.
func (b *Backups) scheduledVolumes(c *snapshots.Schedule) (out []*catalog.VolumeRecord) {
	if c.Backup == nil {
		return nil
	}
	for _, id := range c.Volumes {
		if v := b.o.Catalog.Volumes.Record(id); v != nil && !b.o.Catalog.Rests(v) {
			out = append(out, v)
		}
	}
	slices.SortFunc(out, func(a, b *catalog.VolumeRecord) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

// startScheduled starts the backups of the schedules' newest snapshots.
func (b *Backups) startScheduled(ctx context.Context) (first error) {
	var due []*snapshots.Schedule
	b.mu.RLock()
	schedules, running := b.o.Catalog.Snapshots.Schedules, b.backupJobs()
	for c := range schedules.All() {
		// A snapshot that is due supersedes the newest one.
		if now := b.o.Now(); c.Backup != nil && (c.Next(now).After(now) || schedules.Failing(c)) && b.dueCut(c, running) != 0 {
			due = append(due, c)
		}
	}
	b.mu.RUnlock()
	for _, c := range due {
		err := b.update(ctx, func(x *metastore.Tx) error {
			c := schedules.Of(c.Volumes[0])
			if c == nil {
				return nil
			}
			cut := b.dueCut(c, b.backupJobs())
			volumes := b.volumesOf(c)
			if cut == 0 {
				return nil
			}
			if err := b.checkLimit(volumes); err != nil {
				return err
			}
			_, err := b.startBackup(x, c.Backup.Repository, volumes, cut, backupJob{Scheduled: true}, "")
			return err
		})
		if refusal := new(apierr.Error); errors.As(err, &refusal) {
			err = b.refuse(ctx, c, refusal)
		}
		first = cmp.Or(first, err)
	}
	return first
}

// refuse records why a schedule cannot start a job, as if the job had failed.
func (b *Backups) refuse(ctx context.Context, c *snapshots.Schedule, why *apierr.Error) error {
	return b.update(ctx, func(x *metastore.Tx) error {
		for _, v := range b.volumesOf(c) {
			f := b.list(c.Backup.Repository).family(Family(v))
			f.Failure = failure{Count: f.Failure.Count + 1, Text: why.Text, Scheduled: true, UnixMs: b.o.Now().UnixMilli()}
			b.putFamily(x, f)
		}
		return nil
	})
}

// dueCut returns the cut that a schedule should back up now, or 0. running is the result of backupJobs. The caller holds
// the turn or the lock.
func (b *Backups) dueCut(c *snapshots.Schedule, running map[string][]*jobs.Job) uint64 {
	volumes := b.volumesOf(c)
	if len(volumes) == 0 || !b.scanned(b.list(c.Backup.Repository)) {
		return 0
	}
	l := b.list(c.Backup.Repository)
	r := b.newestScheduled(volumes)
	if r == nil {
		return 0
	}
	needed := false
	for _, v := range volumes {
		f := l.family(Family(v))
		if len(running[jobs.FamilyKey(l.repository, f.Family)]) > 0 || b.pausing(f, r.Cut) {
			return 0
		}
		if b.o.Catalog.Admit(v, catalog.OpBackup) != nil || b.o.Catalog.Admit(v, catalog.OpReadBackup) != nil {
			return 0
		}
		// The newest backup must not be older than an earlier one, or than what the volume was promoted from.
		own := b.snapshot(layout.Base{Volume: v.ID, Version: r.Cut})
		needed = needed || f.Handled != r.Cut && b.compareWithLatest(own, l, f.Family) > 0 && b.afterOrigin(own)
	}
	if !needed {
		return 0
	}
	return r.Cut
}

// pausing reports whether the backup of a cut has to wait because the family's last one has failed.
func (b *Backups) pausing(f family, cut uint64) bool {
	most := newRetryMax
	failed := time.UnixMilli(f.Failure.UnixMs)
	if f.Failure.Cut == cut {
		most = retryMax
	}
	return f.Failure.Count > 0 && b.o.Now().Sub(failed).Abs() < backoff(f.Failure.Count, retryMin, most) && !b.changedSince(f.Repository, failed)
}

// newestScheduled returns the newest scheduled snapshot of the first volume, or nil unless all volumes have its cut.
func (b *Backups) newestScheduled(volumes []*catalog.VolumeRecord) *snapshots.Record {
	for _, r := range slices.Backward(b.o.Catalog.Snapshots.Records(volumes[0].ID)) {
		if !r.Scheduled || r.State != snapshots.Ready {
			continue
		}
		if slices.ContainsFunc(volumes, func(v *catalog.VolumeRecord) bool {
			return b.snapshot(layout.Base{Volume: v.ID, Version: r.Cut}) == nil
		}) {
			return nil
		}
		return r
	}
	return nil
}
