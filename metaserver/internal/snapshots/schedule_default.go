package snapshots

import (
	"cmp"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// followerBit is set in the id of a schedule that is a volume's copy of a default schedule. The other bits are the id of
	// the volume. This is hidden state: see metaserver/DESIGN.md.
	followerBit = 1 << 63
	// spreadMax bounds the time over which the followers of a default schedule are spread.
	spreadMax = 15 * time.Minute
)

// Follows reports whether c is a volume's copy of a default schedule. c may be nil.
func (c *Schedule) Follows() bool { return c != nil && c.ID&followerBit != 0 }

// delay returns how long after the scheduled times c runs. The multiplier is the golden ratio, which spreads consecutive
// ids evenly.
func (c *Schedule) delay() time.Duration {
	if !c.Follows() {
		return 0
	}
	seconds := uint64(min(c.Every, spreadMax) / time.Second)
	return time.Duration((c.ID*0x9e3779b97f4a7c15>>32)*seconds>>32) * time.Second
}

// Next is Schedule.Next, except that the first snapshot waits for a scheduled time after Begins. The caller holds the turn or
// the lock.
func (cs *Schedules) Next(c *Schedule, now time.Time) time.Time {
	if c.LastUnixMs != 0 || cs.Begins == nil {
		return c.Next(now)
	}
	if begins := cs.Begins(c); !begins.IsZero() {
		if first := c.After(begins); first.After(now) {
			return first
		}
	}
	return now
}

// ScheduleSpec describes a schedule without its volumes. The fields are as in ScheduleRequest.
type ScheduleSpec struct {
	EverySeconds int64  `json:"every_seconds"`
	Months       int    `json:"months,omitempty"`
	At           string `json:"at,omitempty"`
	Zone         string `json:"zone,omitempty"`
	Keep         string `json:"keep"`
	Repository   string `json:"repository,omitempty"`
	KeepBackups  string `json:"keep_backups,omitempty"`
}

// Spec describes c.
func (c *Schedule) Spec() ScheduleSpec {
	s := ScheduleSpec{EverySeconds: int64(c.Every / time.Second), Keep: c.Keep.String()}
	if k := c.Calendar; k != nil {
		s.Months = k.Months
		s.At = k.At()
		s.Zone = k.Zone
	}
	if k := c.Backup; k != nil {
		s.Repository = k.Repository
		s.KeepBackups = k.Keep.String()
	}
	return s
}

// Template validates s, and returns a schedule without id and volumes.
func (s ScheduleSpec) Template() (*Schedule, error) {
	p := &ScheduleRequest{Every: time.Duration(s.EverySeconds) * time.Second, Months: s.Months, At: s.At, Zone: s.Zone, Keep: s.Keep}
	c, err := p.schedule()
	switch {
	case err != nil:
		return nil, err
	case c.Every == 0:
		return nil, apierr.New(apierr.Invalid, "a schedule needs an interval")
	case s.Repository == "" && s.KeepBackups != "":
		return nil, errKeepWithoutRepository
	case s.Repository == "":
		return c, nil
	}
	c.Backup = &BackupPolicy{Repository: s.Repository}
	c.Backup.Keep, err = parseRetention(cmp.Or(s.KeepBackups, s.Keep))
	return c, err
}

// Like reports whether c has the times, rules and repository of another schedule.
func (c *Schedule) Like(o *Schedule) bool {
	if c.Every != o.Every || c.Keep != o.Keep || (c.Calendar == nil) != (o.Calendar == nil) || (c.Backup == nil) != (o.Backup == nil) {
		return false
	}
	if k := c.Calendar; k != nil && (k.Months != o.Calendar.Months || k.At() != o.Calendar.At() || k.Zone != o.Calendar.Zone) {
		return false
	}
	return c.Backup == nil || c.Backup.Repository == o.Backup.Repository && c.Backup.Keep == o.Backup.Keep
}

// instance returns a copy of a template for some volumes.
func (cs *Schedules) instance(template *Schedule, id uint64, volumes ...layout.VolumeID) *Schedule {
	c := *template
	c.ID = id
	c.Volumes = slices.Sorted(slices.Values(volumes))
	if c.Backup != nil {
		c.Backup = &BackupPolicy{Repository: c.Backup.Repository, Keep: c.Backup.Keep, SinceUnixMs: cs.s.o.Now().UnixMilli()}
	}
	return &c
}

// Follower returns the schedule with which a volume would follow a template. The caller holds the turn or the lock.
func (cs *Schedules) Follower(template *Schedule, volume layout.VolumeID) *Schedule {
	c := cs.instance(template, followerBit|uint64(volume), volume)
	old := cs.Of(volume)
	if old == nil {
		return c
	}
	c.continues(old)
	if c.Backup != nil && old.Backup != nil && old.Backup.Repository == c.Backup.Repository && old.Every <= c.Every {
		c.Backup.SinceUnixMs = old.Backup.SinceUnixMs
	}
	return c
}

// Expiring returns the names of the snapshots that the result of Follower would delete, and those of them that are kept
// now. The caller holds the turn or the lock.
func (cs *Schedules) Expiring(c *Schedule) (all, lost []string) {
	e := cs.expiring(c, false)
	return e.all, e.lost
}

// PutFollower adds the result of Follower to x, in two changes. Its volume has no schedule of its own.
func (cs *Schedules) PutFollower(x *metastore.Tx, c *Schedule) {
	cs.put(x, c)
	if c.Calendar != nil {
		x.Put(calendarTable, c.key(), c.Calendar)
	} else {
		x.Delete(calendarTable, c.key())
	}
	x.Apply(func() { cs.orphans = slices.DeleteFunc(cs.orphans, func(key string) bool { return key == c.key() }) })
}

// RemoveFollower adds to x that a volume no longer follows a default schedule, in two changes.
func (cs *Schedules) RemoveFollower(x *metastore.Tx, volume layout.VolumeID) {
	cs.PutFollower(x, &Schedule{ID: followerBit | uint64(volume)})
}

// Add gives new volumes a common schedule of their own, in at most three changes.
func (cs *Schedules) Add(x *metastore.Tx, template *Schedule, volumes []layout.VolumeID) {
	ids := cs.s.ids.In(x)
	c := cs.instance(template, ids.Schedule, volumes...)
	ids.Schedule++
	cs.put(x, c)
	if c.Calendar != nil {
		x.Put(calendarTable, c.key(), c.Calendar)
	}
}
