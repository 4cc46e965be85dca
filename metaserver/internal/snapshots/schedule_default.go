package snapshots

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// followerBit is set in the id of a schedule with which a volume follows a default schedule. The other bits are the id of
	// the volume. This is hidden state: see metaserver/DESIGN.md.
	followerBit = 1 << 63
	// spreadMax bounds the time over which the followers of a default schedule are spread.
	spreadMax = 15 * time.Minute
)

// Followers looks up the schedules of the volumes that have none of their own. The stored record of such a volume has the
// time of its last snapshot, and the rules that it has last followed. The caller of each method holds the turn or the lock.
type Followers interface {
	// Of returns the schedule of a volume, or nil. It returns the stored record itself if that is up to date.
	Of(id layout.VolumeID) *Schedule
	// Candidates yields the volumes that may have a schedule without a stored record.
	Candidates() iter.Seq[layout.VolumeID]
	// Begins returns the time after which the scheduled times of a schedule count, or the zero time if its first snapshot is due
	// immediately.
	Begins(c *Schedule) time.Time
	// Store adds the schedule of a volume to x, before its first snapshot or in place of an outdated record. The caller holds the turn.
	Store(x *metastore.Tx, id layout.VolumeID)
}

// Stored returns the stored schedule of a volume, or nil. The caller holds the turn or the lock.
func (cs *Schedules) Stored(id layout.VolumeID) *Schedule { return cs.mu.byVolume[id] }

// Of returns the schedule of a volume, or nil. The caller holds the turn or the lock.
func (cs *Schedules) Of(id layout.VolumeID) *Schedule {
	c := cs.Stored(id)
	if cs.Followers == nil || c != nil && !c.Follows() {
		return c
	}
	return cs.Followers.Of(id)
}

// All yields the schedules in no particular order. The caller holds the turn or the lock.
func (cs *Schedules) All() iter.Seq[*Schedule] {
	return func(yield func(*Schedule) bool) {
		visit := func(c *Schedule) bool { return c == nil || yield(c) }
		for _, c := range cs.mu.all {
			if !visit(cs.Of(c.Volumes[0])) {
				return
			}
		}
		if cs.Followers == nil {
			return
		}
		for id := range cs.Followers.Candidates() {
			if cs.Stored(id) == nil && !visit(cs.Of(id)) {
				return
			}
		}
	}
}

// MayDelete reports whether the rules of c are stored, and still apply. The caller holds the turn or the lock.
func (cs *Schedules) MayDelete(c *Schedule) bool {
	return cs.Stored(c.Volumes[0]) == c && cs.Of(c.Volumes[0]) == c
}

// Follows reports whether c comes from a default schedule. c may be nil.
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
	if c.LastUnixMs != 0 || cs.Followers == nil {
		return c.Next(now)
	}
	if begins := cs.Followers.Begins(c); !begins.IsZero() {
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

// Follower returns the schedule with which a volume would follow a template after old, which may be nil.
func (cs *Schedules) Follower(template *Schedule, volume layout.VolumeID, old *Schedule) *Schedule {
	c := cs.instance(template, followerBit|uint64(volume), volume)
	if old == nil {
		return c
	}
	c.continues(old)
	if c.Backup != nil && old.Backup != nil && old.Backup.Repository == c.Backup.Repository && old.Every <= c.Every {
		c.Backup.SinceUnixMs = old.Backup.SinceUnixMs
	}
	return c
}

// Expiring returns the names of the snapshots that the result of Follower would delete, and those of them that old keeps.
// The caller holds the turn or the lock.
func (cs *Schedules) Expiring(c, old *Schedule) (all, lost []string) {
	e := cs.expiring(c, func(layout.VolumeID) *Schedule { return old }, false)
	return e.all, e.lost
}

// PutFollower adds the result of Follower to x, or for nil the removal of the record, in at most two changes. The volume has no
// schedule of its own.
func (cs *Schedules) PutFollower(x *metastore.Tx, volume layout.VolumeID, c *Schedule) {
	if c == cs.Stored(volume) {
		return
	}
	if c == nil {
		c = &Schedule{ID: followerBit | uint64(volume)}
	}
	cs.put(x, c)
	if c.Calendar != nil {
		x.Put(calendarTable, c.key(), c.Calendar)
	} else {
		x.Delete(calendarTable, c.key())
	}
	x.Apply(func() { cs.orphans = slices.DeleteFunc(cs.orphans, func(key string) bool { return key == c.key() }) })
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
