package backups

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// successorAge is how old the next backup of a volume must be before retention deletes one. A standby that has the older
// one can compare their indexes until then.
const successorAge = 15 * time.Minute

// scheduledOf returns those backups of a family's chain that a schedule of this cluster has made, and their times.
func scheduledOf(chain []*backup, family string, want func(*backup) bool) (out []*backup, taken []time.Time) {
	for _, r := range chain {
		if r.Scheduled && !r.FromCopy && want(r) {
			out, taken = append(out, r), append(taken, time.UnixMilli(r.member(family).TakenUnixMs))
		}
	}
	return out, taken
}

func anyBackup(*backup) bool { return true }

// unkept returns the backups of a family that the rules of its schedule do not keep. The rules are applied with and
// without the damaged backups, so that a damaged one never displaces a good one.
func unkept(c *snapshots.Schedule, chain []*backup, family string) map[*backup]bool {
	out := map[*backup]bool{}
	all, taken := scheduledOf(chain, family, anyBackup)
	for i, stays := range c.RetainedBackups(taken) {
		if !stays {
			out[all[i]] = true
		}
	}

	good, taken := scheduledOf(chain, family, func(r *backup) bool { return !r.damaged() })
	for i, stays := range c.RetainedBackups(taken) {
		if stays {
			delete(out, good[i])
		}
	}
	return out
}

// expired returns the backups that retention may delete now, oldest first. The caller holds the turn or the lock.
func (b *Backups) expired(l *list) (out []*backup) {
	// A backup is deleted as a whole, so the schedule of each of its volumes has to give it up (invariant 9).
	votes := map[*backup]int{}
	now := b.o.Now()
	schedules := b.o.Catalog.Snapshots.Schedules
	for c := range schedules.All() {
		for _, v := range b.volumesOf(c) {
			if c.Backup.Repository != l.repository || !schedules.MayDelete(c) {
				break
			}
			family := Family(v)
			chain := l.chains[family]
			old := unkept(c, chain, family)
			for i, r := range chain {
				if !old[r] {
					continue
				}
				successor := chain[i+1].member(family) // the rules always keep the newest backup
				if now.Sub(time.UnixMilli(successor.FinishedUnixMs)).Abs() >= successorAge {
					votes[r]++
				}
			}
		}
	}

	readers := b.inUse(l.repository)
	for r, n := range votes {
		unanimous := n == len(r.Members)
		inUse := readers[r.ID] != nil
		if unanimous && !inUse && !b.inGrace(l, r.ID) && !b.beforeSalvage(r) {
			out = append(out, r)
		}
	}
	slices.SortFunc(out, func(a, b *backup) int { return cmp.Compare(a.ID, b.ID) })
	return out
}

// retain deletes the backups that the schedules no longer keep.
func (b *Backups) retain(ctx context.Context) error {
	for _, repository := range b.o.Jobs.Repositories.All() {
		for more := b.o.Jobs.Repositories.Writable(repository); more; {
			err := b.update(ctx, func(x *metastore.Tx) error {
				old := b.expired(b.list(repository.Name))
				more = len(old) > changesMax
				for _, r := range old[:min(len(old), changesMax)] {
					b.put(x, b.expiry(x, r))
				}
				return nil
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// checkSchedule checks a schedule with backups before it replaces those of its volumes, and returns the ids of the
// existing backups that it will delete. Unless force is set, it refuses to delete any that are kept now. The caller holds
// the turn.
func (b *Backups) checkSchedule(c *snapshots.Schedule, force bool) (expiring []string, err error) {
	l := b.list(c.Backup.Repository)
	schedules := b.o.Catalog.Snapshots.Schedules
	deleteBackups := action.DeleteBackups.Say("add --delete-backups")
	if !b.scanned(l) && !force {
		return nil, apierr.New(apierr.Precondition, "repository %q has not been read yet, so it is unknown which backups the schedule would delete: "+
			"see ashlar repository list, or %s", l.repository, deleteBackups)
	}

	// votes is as in expired. lost has the backups that the current schedules would keep.
	votes := map[*backup]int{}
	lost := map[string]bool{}
	for _, id := range c.Volumes {
		v := b.o.Catalog.Volumes.Record(id)
		family := Family(v)
		all, taken := scheduledOf(l.chains[family], family, anyBackup)
		expires, isLost := c.ExpiringBackups(b.current(v), taken, b.o.Now())
		for i, r := range all {
			if expires[i] {
				votes[r]++
				lost[r.ID] = lost[r.ID] || isLost[i]
			}
		}
	}

	// A volume that stays in another schedule for this repository will let its backups go sooner or later.
	others := map[string]bool{}
	for other := range schedules.All() {
		for _, v := range b.scheduledVolumes(other) {
			others[Family(v)] = other.Backup.Repository == l.repository && !slices.Contains(c.Volumes, v.ID)
		}
	}
	for r, n := range votes {
		for i := range r.Members {
			if others[r.Members[i].Family] {
				n++
			}
		}
		if n == len(r.Members) && !b.beforeSalvage(r) {
			expiring = append(expiring, r.ID)
		}
	}
	slices.Sort(expiring)

	if kept := slices.DeleteFunc(slices.Clone(expiring), func(id string) bool { return !lost[id] }); len(kept) > 0 && !force {
		return nil, apierr.New(apierr.Precondition, "the new schedule would delete backups that are currently kept (%d): %s. Nothing was changed: %s, or %s",
			len(kept), format.Few(kept, namesMax), action.KeepBackups.Say("specify --keep-backups rules that keep them"), deleteBackups)
	}
	return expiring, nil
}

// SetSchedule is snapshots.Schedules.Set with the checks for backups. It also returns the backups that will be deleted.
func (b *Backups) SetSchedule(ctx context.Context, p *snapshots.ScheduleRequest, deleteBackups bool) (expiring, expiringBackups []string, err error) {
	p.Current = b.inherited
	return b.setSchedule(ctx, p, deleteBackups, b.o.Jobs.Repositories.FindWritable)
}

// RecoverSchedule is SetSchedule for the schedule of a lost cluster. It accepts a read-only repository, so that the rules for
// the backups are not lost. Health reports the schedule as failing until the repository is writable. The snapshots that a
// default schedule has taken meanwhile are no obstacle.
func (b *Backups) RecoverSchedule(ctx context.Context, p *snapshots.ScheduleRequest) error {
	p.SpareFollowers = true
	_, _, err := b.setSchedule(ctx, p, false, b.o.Jobs.Repositories.Find)
	return err
}

// setSchedule sets a schedule, unless find refuses its repository.
func (b *Backups) setSchedule(
	ctx context.Context, p *snapshots.ScheduleRequest, deleteBackups bool, find func(string) (*jobs.Repository, error),
) (expiring, expiringBackups []string, err error) {
	if p.Repository != "" && !deleteBackups {
		if _, err := find(p.Repository); err != nil {
			return nil, nil, err
		}
		if err := b.awaitScanned(ctx, p.Repository); err != nil {
			return nil, nil, err
		}
	}

	p.Removing = b.removingSchedule
	p.CheckBackups = func(c *snapshots.Schedule) (err error) {
		if _, err := find(c.Backup.Repository); err != nil {
			return err
		}
		expiringBackups, err = b.checkSchedule(c, deleteBackups)
		return err
	}
	before := b.destinations(p.Volumes)
	if expiring, err = b.o.Catalog.Snapshots.Schedules.Set(ctx, p); err != nil {
		return nil, nil, err
	}

	after := b.destinations(p.Volumes)
	ended := map[string][]string{}
	for _, name := range p.Volumes {
		if was := before[name]; was != "" && after[name] != was {
			ended[was] = append(ended[was], name)
		}
	}
	for repository, names := range ended {
		b.o.Record(events.Event{
			Kind: events.Backup, Action: "unscheduled", Subject: repository,
			Text: fmt.Sprintf("Scheduled backups of %s to repository %s have ended. Existing backups are kept.", format.Few(names, namesMax), repository),
		})
	}
	b.wake()
	return expiring, expiringBackups, nil
}

// destinations returns the repository of each named volume's schedule.
func (b *Backups) destinations(names []string) map[string]string {
	b.mu.RLock()
	defer b.mu.RUnlock()
	out := map[string]string{}
	for _, name := range names[:min(len(names), volumesMax)] {
		if v, err := b.o.Catalog.Volumes.Named(name); err == nil {
			if c := b.o.Catalog.Snapshots.Schedules.Of(v.ID); c != nil && c.Backup != nil {
				out[name] = c.Backup.Repository
			}
		}
	}
	return out
}
