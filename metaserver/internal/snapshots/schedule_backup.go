package snapshots

import (
	"cmp"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

// BackupPolicy says where the snapshots of a schedule are backed up. Package backups carries it out.
type BackupPolicy struct {
	Repository string    `json:"repository"`
	Keep       Retention `json:"keep"`
	// SinceUnixMs is when the volumes were first scheduled for this repository.
	SinceUnixMs int64 `json:"since_unix_ms"`
}

var errKeepWithoutRepository = apierr.New(apierr.Invalid, "retention rules for backups need a repository: add --backup REPOSITORY")

// setBackup gives a new schedule its backup policy. What the request leaves open is taken from the current schedules of
// its volumes, so that a client that knows nothing of backups cannot stop them. The caller holds the turn or the lock.
func (cs *Schedules) setBackup(c *Schedule, p *ScheduleRequest) (err error) {
	switch {
	case (p.NoBackups || c.Every == 0) && p.Repository+p.KeepBackups != "":
		return apierr.New(apierr.Invalid, "a request that ends backups cannot also specify a repository or retention rules for backups")
	case p.NoBackups || c.Every == 0:
		return nil
	}
	of := cs.current(p)
	var current BackupPolicy
	for _, id := range c.Volumes {
		old := of(id)
		if old == nil || old.Backup == nil {
			continue
		}
		repositoryUnclear := p.Repository == "" && old.Backup.Repository != current.Repository
		keepUnclear := p.KeepBackups == "" && old.Backup.Keep != current.Keep
		if current.Repository != "" && (repositoryUnclear || keepUnclear) {
			return apierr.New(apierr.Precondition, "the volumes currently have different backup settings (see ashlar volume snapshot schedule): "+
				"specify --backup and --keep-backups, or --no-backup")
		}
		current = *old.Backup
	}
	next := &BackupPolicy{Repository: cmp.Or(p.Repository, current.Repository), Keep: cmp.Or(current.Keep, c.Keep), SinceUnixMs: current.SinceUnixMs}
	switch {
	case next.Repository == "" && p.KeepBackups != "":
		return errKeepWithoutRepository
	case next.Repository == "":
		return nil
	case p.KeepBackups != "":
		next.Keep, err = parseRetention(p.KeepBackups)
	}
	for _, id := range c.Volumes {
		if old := cs.Of(id); old == nil || old.Backup == nil || old.Backup.Repository != next.Repository || old.Every > c.Every {
			next.SinceUnixMs = cs.s.o.Now().UnixMilli()
		}
	}
	c.Backup = next
	return err
}

// Paused returns why a schedule neither takes nor deletes snapshots and backups, or "". One volume pauses its whole group.
// The caller holds the turn or the lock.
func (cs *Schedules) Paused(c *Schedule) string {
	for _, id := range c.Volumes {
		v := cs.s.o.Volumes.Get(id)
		if v == nil || v.Rests {
			continue
		}
		if err := cs.s.o.Volumes.Admit(id, OpSchedule); err != nil {
			return err.Error()
		}
	}
	return ""
}

// Failing reports whether the last attempt of a schedule has failed. The caller holds the lock.
func (cs *Schedules) Failing(c *Schedule) bool { return cs.mu.failed[c.ID].why != "" }

// Served receives a value after a schedule with backups has taken its snapshot. It is for one receiver.
func (cs *Schedules) Served() <-chan struct{} { return cs.served }

// After returns the first scheduled time after t.
func (c *Schedule) After(t time.Time) time.Time {
	_, end := c.period(t)
	return end
}

// forBackups returns a schedule that applies the rules for backups to snapshots, or nil if c makes no backups.
func (c *Schedule) forBackups() *Schedule {
	if c == nil || c.Backup == nil {
		return nil
	}
	rules := *c
	rules.Keep = c.Backup.Keep
	return &rules
}

// RetainedBackups reports which of a volume's scheduled backups the rules keep. taken has their times, oldest first.
func (c *Schedule) RetainedBackups(taken []time.Time) []bool {
	local := make([]time.Time, len(taken))
	for i, t := range taken {
		local[i] = t.In(c.location())
	}
	return c.Backup.Keep.retained(local, c.uncounted)
}

// ExpiringBackups is for a schedule that is about to replace old, which may be nil. It reports which of a volume's
// scheduled backups c will delete, and which of them old would not delete with its own next backup.
func (c *Schedule) ExpiringBackups(old *Schedule, taken []time.Time, now time.Time) (expiring, lost []bool) {
	records := make([]*Record, len(taken))
	for i, t := range taken {
		records[i] = &Record{Cut: uint64(i), Scheduled: true, CreatedUnixMs: t.UnixMilli()}
	}
	old = old.forBackups()
	if old != nil && old.Backup.Repository != c.Backup.Repository {
		old = nil
	}
	expiring, lost = make([]bool, len(taken)), make([]bool, len(taken))
	for r, isLost := range c.forBackups().expiring(old, records, now) {
		expiring[r.Cut] = true
		lost[r.Cut] = isLost
	}
	return expiring, lost
}
