package snapshots

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// everyMin and everyMax bound the interval of a schedule.
	everyMin, everyMax = time.Minute, 366 * 24 * time.Hour
	// correctionMax is how far the clock may go back behind a schedule's last snapshot without causing another one.
	correctionMax = 5 * time.Minute
)

// Schedule periodically takes snapshots of a group of volumes. It is replaced, never modified.
type Schedule struct {
	ID      uint64            `json:"id"`
	Volumes []layout.VolumeID `json:"volumes"`
	Every   time.Duration     `json:"every"`
	Keep    Retention         `json:"keep"`
	// LastUnixMs is the time of its last snapshot, or 0 before the first.
	LastUnixMs int64 `json:"last_unix_ms,omitempty"`
	// Uptime is the cluster's at its last snapshot.
	Uptime time.Duration `json:"uptime,omitempty"`
	// Jumps are the jumps of the clock for which the rules keep more.
	Jumps []jump `json:"jumps,omitempty"`
	// Backup is nil for a schedule without backups.
	Backup *BackupPolicy `json:"backup,omitempty"`
	// Calendar is nil for a schedule at multiples of Every in UTC.
	Calendar *Calendar `json:"-"`
}

// continues makes a new schedule continue where old has stopped.
func (c *Schedule) continues(old *Schedule) {
	c.LastUnixMs, c.Uptime, c.Jumps = old.LastUnixMs, old.Uptime, old.Jumps
}

// period returns the last scheduled time up to t, and the first one after t.
func (c *Schedule) period(t time.Time) (start, end time.Time) {
	delay := c.delay()
	t = t.Add(-delay)
	start = t.Truncate(c.Every)
	end = start.Add(c.Every)
	if c.Calendar != nil && c.Calendar.isLocal(c.Every) {
		start, end = c.Calendar.period(t, c.Every)
	}
	return start.Add(delay), end.Add(delay)
}

// location returns the time zone of the days, weeks and months in the rules.
func (c *Schedule) location() *time.Location {
	if c.Calendar != nil {
		return c.Calendar.location
	}
	return time.UTC
}

// Next returns when the next snapshot is due. Each period gets one snapshot; missed periods are not made up. After the clock
// has gone back, the periods that it repeats get one again.
func (c *Schedule) Next(now time.Time) time.Time {
	if c.LastUnixMs == 0 {
		return now
	}
	if next := c.After(time.UnixMilli(c.LastUnixMs)); now.Before(next) && !c.wentBack(now) {
		return next
	}
	return now
}

// wentBack reports whether now is before the last snapshot by more than a small correction of the clock.
func (c *Schedule) wentBack(now time.Time) bool {
	return time.UnixMilli(c.LastUnixMs).Sub(now) > min(correctionMax, c.Every/2)
}

// ScheduleRequest asks for a schedule. If both Every and Months are zero, it asks to remove the schedule.
type ScheduleRequest struct {
	Volumes []string
	// Months overrides Every.
	Every  time.Duration
	Months int
	// At is a time of day, with or without a weekday before it, and Zone an IANA name. Both may be empty.
	At, Zone string
	Keep     string
	// Delete allows the schedule to delete snapshots that are currently kept.
	Delete bool
	// Repository and KeepBackups are empty to keep the current settings. NoBackups ends the backups.
	Repository, KeepBackups string
	NoBackups               bool
	// CheckBackups may refuse a new schedule that makes backups. It is called with the turn held, and may be nil.
	CheckBackups func(*Schedule) error
	// Current replaces Schedules.Of as the source of the backup settings that the request leaves open, and of the rules that say
	// what is currently kept. It is called with the turn held, and may be nil.
	Current func(layout.VolumeID) *Schedule
	// Removing may refuse the removal of a volume's schedule, or add to a transaction that follows the removal. It is called with
	// the turn held, and may be nil.
	Removing func(*metastore.Tx, layout.VolumeID) error
	// SpareFollowers keeps the snapshots that the new schedule would cost a volume that follows a default schedule. They
	// become like manual ones.
	SpareFollowers bool
}

// Schedules holds the schedules. A volume is in at most one schedule.
type Schedules struct {
	// Followers may be nil. It must be set before the snapshots are shared.
	Followers Followers

	s *Snapshots
	// orphans are the keys of calendars without a schedule. The turn guards them.
	orphans []string
	// slots holds a token for each schedule that has just started.
	slots  chan struct{}
	served chan struct{}
	mu     struct {
		*sync.RWMutex // the Writer's
		all           map[uint64]*Schedule
		byVolume      map[layout.VolumeID]*Schedule
		failed        map[uint64]failure
		running       map[uint64]bool
	}
}

// failure describes the last attempt of a schedule, if it failed.
type failure struct {
	at  time.Time
	why string
}

func newSchedules(s *Snapshots) *Schedules {
	cs := &Schedules{s: s, slots: make(chan struct{}, scheduleConcurrency), served: make(chan struct{}, 1)}
	cs.mu.RWMutex = s.mu.RWMutex
	cs.mu.all = map[uint64]*Schedule{}
	cs.mu.byVolume = map[layout.VolumeID]*Schedule{}
	cs.mu.failed = map[uint64]failure{}
	cs.mu.running = map[uint64]bool{}
	return cs
}

func (cs *Schedules) load(ctx context.Context) error {
	byKey := map[string]*Schedule{}
	err := metastore.LoadAll(ctx, cs.s.o.Store, scheduleTable, func(key string, c *Schedule) error {
		if c.Uptime == 0 && c.LastUnixMs != 0 {
			// The previous release has taken the last snapshot. Up to one interval has passed since then in a running cluster.
			c.Uptime = cs.s.o.Store.Uptime.Now() - min(cs.s.o.Now().Sub(time.UnixMilli(c.LastUnixMs)), c.Every)
		}
		cs.setLocked(c)
		byKey[key] = c
		return nil
	})
	if err != nil {
		return err
	}
	return metastore.LoadAll(ctx, cs.s.o.Store, calendarTable, func(key string, k *Calendar) error {
		if byKey[key] == nil { // its schedule was removed
			cs.orphans = append(cs.orphans, key)
			return nil
		}
		var err error
		if k.location, err = time.LoadLocation(k.Zone); err != nil {
			cs.s.o.Log.Error("unknown time zone in a schedule, using UTC: update the tzdata package", zap.String("zone", k.Zone))
			k.location = time.UTC
		}
		byKey[key].Calendar = k
		return nil
	})
}

func (c *Schedule) key() string { return fmt.Sprintf("%016x", c.ID) }

// put adds a schedule to x, or its removal if it has no volumes.
func (cs *Schedules) put(x *metastore.Tx, c *Schedule) {
	if len(c.Volumes) == 0 {
		x.Delete(scheduleTable, c.key())
	} else {
		x.Put(scheduleTable, c.key(), c)
	}
	x.Apply(func() {
		delete(cs.mu.failed, c.ID)
		cs.setLocked(c)
		if len(c.Volumes) == 0 && c.Calendar != nil { // the calendars of volumesMax schedules would not fit into the transaction
			cs.orphans = append(cs.orphans, c.key())
		}
	})
}

// setLocked replaces a schedule in memory, or removes it if it has no volumes.
func (cs *Schedules) setLocked(c *Schedule) {
	if old := cs.mu.all[c.ID]; old != nil {
		for _, id := range old.Volumes {
			delete(cs.mu.byVolume, id)
		}
	}
	delete(cs.mu.all, c.ID)
	for _, id := range c.Volumes {
		cs.mu.all[c.ID] = c
		cs.mu.byVolume[id] = c
	}
}

// schedule returns the requested schedule, without id and volumes.
func (p *ScheduleRequest) schedule() (c *Schedule, err error) {
	c = &Schedule{Every: cmp.Or(time.Duration(p.Months)*month, p.Every)}
	switch c.Calendar, err = newCalendar(p); {
	case err != nil || c.Every == 0:
	case c.Every < everyMin || c.Every > everyMax:
		err = apierr.New(apierr.Invalid, "a schedule cannot take a snapshot every %v: specify an interval from one minute to one year", c.Every)
	default:
		c.Keep, err = parseRetention(p.Keep)
	}
	return c, err
}

// resolve sets the volumes and the backup policy of a new schedule. The caller holds the turn or the lock.
func (cs *Schedules) resolve(c *Schedule, p *ScheduleRequest) error {
	all, err := cs.s.named(p.Volumes)
	if err != nil {
		return err
	}
	for _, v := range all {
		c.Volumes = append(c.Volumes, v.Map.Volume)
	}
	return cs.setBackup(c, p)
}

// Set removes volumes from their schedules and, if the request has an interval, gives them a new shared one. It returns
// the names of the existing snapshots that the new schedule will delete.
func (cs *Schedules) Set(ctx context.Context, p *ScheduleRequest) (expiring []string, err error) {
	c, err := p.schedule()
	if err != nil {
		return nil, err
	}
	if err := cs.CheckLevel(c); err != nil {
		return nil, err
	}
	err = cs.s.update(ctx, func(x *metastore.Tx) error {
		if err := cs.resolve(c, p); err != nil {
			return err
		}
		c.Jumps = cs.jumpsOf(c.Volumes)
		if old := cs.Of(c.Volumes[0]); old != nil && slices.Equal(old.Volumes, c.Volumes) {
			c.continues(old)
		}
		if c.Every == 0 {
			cs.leave(x, c.Volumes)
			return p.removing(x, c.Volumes)
		}
		e := cs.expiring(c, cs.current(p), p.SpareFollowers)
		if len(e.lost) > 0 && !p.Delete {
			return lossError(e.lost)
		}
		expiring = e.all
		if c.Backup != nil && p.CheckBackups != nil {
			if err := p.CheckBackups(c); err != nil {
				return err
			}
		}
		if old := cs.Of(c.Volumes[0]); old != nil && !old.Follows() && slices.Equal(old.Volumes, c.Volumes) && old.Like(c) && len(e.spared) == 0 {
			return nil
		}
		x = cs.spare(x, e.spared)
		cs.leave(x, c.Volumes)
		ids := cs.s.ids.In(x)
		c.ID = ids.Schedule
		ids.Schedule++
		cs.put(x, c)
		if c.Calendar != nil {
			x.Put(calendarTable, c.key(), c.Calendar)
		}
		return nil
	})
	return expiring, err
}

// current returns the function that finds the schedules that a request replaces.
func (cs *Schedules) current(p *ScheduleRequest) func(layout.VolumeID) *Schedule {
	if p.Current != nil {
		return p.Current
	}
	return cs.Of
}

func (p *ScheduleRequest) removing(x *metastore.Tx, volumes []layout.VolumeID) error {
	if p.Removing == nil {
		return nil
	}
	for _, id := range volumes {
		x = x.Then()
		if err := p.Removing(x, id); err != nil {
			return err
		}
	}
	return nil
}

// leave adds to x that volumes leave their schedules.
func (cs *Schedules) leave(x *metastore.Tx, volumes []layout.VolumeID) {
	cs.sweep(x)
	named := func(id layout.VolumeID) bool { return slices.Contains(volumes, id) }
	for _, old := range cs.mu.all {
		if slices.ContainsFunc(old.Volumes, named) {
			rest := *old
			rest.Volumes = slices.DeleteFunc(slices.Clone(old.Volumes), named)
			cs.put(x, &rest)
		}
	}
}

// spare takes snapshots out of the reach of schedules. It returns a transaction that is committed after that.
func (cs *Schedules) spare(x *metastore.Tx, records []*Record) *metastore.Tx {
	for batch := range slices.Chunk(records, volumesMax) {
		for _, r := range batch {
			manual := *r
			manual.Scheduled = false
			cs.s.put(x, &manual)
		}
		x = x.Then()
	}
	return x
}

// sweep adds the removal of one calendar without a schedule to x.
func (cs *Schedules) sweep(x *metastore.Tx) {
	if len(cs.orphans) > 0 {
		x.Delete(calendarTable, cs.orphans[0])
		x.Apply(func() { cs.orphans = cs.orphans[1:] })
	}
}

// ScheduleInfo is a schedule with the names of its volumes that do not rest.
type ScheduleInfo struct {
	*Schedule
	Names []string
	// NewestUnixMs is the time of the newest scheduled snapshot that exists, or 0. It is 0 until the schedule has run.
	NewestUnixMs int64
	// Due is the result of Schedules.Next.
	Due time.Time
	// Failure is the reason why the last attempt failed, or empty if it did not or the schedule is paused.
	Failure string
	// Paused is the result of Schedules.Paused.
	Paused string
}

// List returns the schedules that have a volume that does not rest, sorted by the name of their first volume.
func (cs *Schedules) List() []ScheduleInfo {
	cs.mu.RLock()
	defer cs.mu.RUnlock()
	return cs.describe(slices.Collect(cs.All()))
}

// ListOf is like List, for the schedule of one volume.
func (cs *Schedules) ListOf(id layout.VolumeID) []ScheduleInfo {
	cs.mu.RLock()
	defer cs.mu.RUnlock()
	if c := cs.Of(id); c != nil {
		return cs.describe([]*Schedule{c})
	}
	return nil
}

// ListFailing is like List, for the schedules with a Failure.
func (cs *Schedules) ListFailing() []ScheduleInfo {
	cs.mu.RLock()
	defer cs.mu.RUnlock()
	if len(cs.mu.failed) == 0 {
		return nil
	}
	failed := slices.DeleteFunc(slices.Collect(cs.All()), func(c *Schedule) bool { return cs.mu.failed[c.ID].why == "" })
	return slices.DeleteFunc(cs.describe(failed), func(c ScheduleInfo) bool { return c.Failure == "" })
}

// describe returns the entries of List for some schedules. The caller holds the lock.
func (cs *Schedules) describe(schedules []*Schedule) (out []ScheduleInfo) {
	for _, c := range schedules {
		info := ScheduleInfo{Schedule: c, Names: cs.names(c), Due: cs.Next(c, cs.s.o.Now()), Paused: cs.Paused(c)}
		if r := cs.newest(c); r != nil && c.LastUnixMs != 0 {
			info.NewestUnixMs = r.CreatedUnixMs
		}
		if info.Paused == "" {
			info.Failure = cs.mu.failed[c.ID].why
		}
		if len(info.Names) > 0 {
			out = append(out, info)
		}
	}
	slices.SortFunc(out, func(a, b ScheduleInfo) int { return cmp.Compare(a.Names[0], b.Names[0]) })
	return out
}

// names returns the volumes of a schedule that do not rest. The caller holds the turn or the lock.
func (cs *Schedules) names(c *Schedule) (names []string) {
	for _, id := range c.Volumes {
		if v := cs.s.o.Volumes.Get(id); v != nil && !v.Rests {
			names = append(names, v.Name)
		}
	}
	slices.Sort(names)
	return names
}

// fail records the failure of a schedule, and logs it if the reason has changed.
func (cs *Schedules) fail(c *Schedule, err error) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.mu.failed[c.ID].why != err.Error() {
		cs.s.o.Log.Error("scheduled snapshot failed, retrying", zap.Strings("volumes", cs.names(c)), zap.Error(err))
	}
	if cs.mu.all[c.ID] != nil {
		cs.mu.failed[c.ID] = failure{cs.s.o.Now(), err.Error()}
	}
}

// newest returns the last scheduled snapshot that is ready among a schedule's volumes, or nil. The caller holds the turn or
// the lock.
func (cs *Schedules) newest(c *Schedule) (newest *Record) {
	for _, id := range c.Volumes {
		for _, r := range cs.s.of(id) {
			if r.Scheduled && r.State == Ready && (newest == nil || r.Cut > newest.Cut) {
				newest = r
			}
		}
	}
	return newest
}

// take takes the snapshot that follows a schedule's last one, and returns its time. The call id is derived from the stored
// time of the last one, so a term that finds the work half done takes no second snapshot, whatever its clock says.
func (cs *Schedules) take(ctx context.Context, c *Schedule, now time.Time) (unixMs int64, err error) {
	cs.mu.RLock()
	q := &CreateRequest{Volumes: cs.names(c), Call: fmt.Sprintf("schedule %d after %d", c.ID, c.LastUnixMs), scheduled: true}
	q.Name = cs.s.freeName("auto-"+now.UTC().Format("20060102-150405"), c.Volumes...) // a clock that has gone back repeats the names
	r := cs.newest(c)
	cs.mu.RUnlock()
	switch {
	case len(q.Volumes) == 0:
		return now.UnixMilli(), nil
	case r != nil && r.Request == q.Call && r.CreatedUnixMs != c.LastUnixMs:
		return r.CreatedUnixMs, nil
	}
	all, err := cs.s.creator.create(ctx, ctx, q)
	if err != nil {
		return 0, err
	}
	return all[0].Records[0].CreatedUnixMs, nil
}

// serve takes a schedule's snapshot and deletes its expired ones. A schedule that is not stored yet is only stored.
func (cs *Schedules) serve(ctx context.Context, c *Schedule) error {
	cs.mu.RLock()
	stored := cs.Stored(c.Volumes[0]) == c
	cs.mu.RUnlock()
	if c.Follows() && !stored {
		return cs.s.update(ctx, func(x *metastore.Tx) error {
			cs.Followers.Store(x, c.Volumes[0])
			return nil
		})
	}

	taken, failed := cs.take(ctx, c, cs.s.o.Now())
	uptime := cs.s.o.Store.Uptime.Now()
	if failed == nil {
		if err := cs.noteJump(ctx, c, time.UnixMilli(taken), uptime); err != nil {
			return err
		}
	}
	if err := cmp.Or(failed, cs.prune(ctx, c.ID)); err != nil { // prune even after a failure: rules that keep fewer snapshots may resolve it
		return err
	}
	return cs.s.update(ctx, func(x *metastore.Tx) error {
		if c := cs.mu.all[c.ID]; c != nil {
			next := *c
			next.Volumes = slices.DeleteFunc(slices.Clone(c.Volumes), func(id layout.VolumeID) bool { return cs.s.o.Volumes.Get(id) == nil })
			next.LastUnixMs, next.Uptime = taken, uptime
			cs.put(x, &next)
		}
		return nil
	})
}

// prune deletes the snapshots that a schedule has taken and its rules do not keep.
func (cs *Schedules) prune(ctx context.Context, id uint64) (err error) {
	for more := true; more && err == nil; {
		err = cs.s.update(ctx, func(x *metastore.Tx) error {
			old := cs.expired(cs.mu.all[id])
			more = len(old) > volumesMax
			for _, r := range old[:min(len(old), volumesMax)] {
				cs.s.put(x, r.in(Deleting))
			}
			return nil
		})
	}
	return err
}
