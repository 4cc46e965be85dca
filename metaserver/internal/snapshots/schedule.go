package snapshots

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/refuse"
	"github.com/ashlar-storage/ashlar/metaserver/internal/retention"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// everyMin and everyMax bound the time between two snapshots of a schedule.
	everyMin, everyMax = time.Minute, 366 * 24 * time.Hour
)

// Schedule takes snapshots of volumes together. It is replaced, and never changed.
type Schedule struct {
	ID      uint64            `json:"id"`
	Volumes []layout.VolumeID `json:"volumes"`
	Every   time.Duration     `json:"every"`
	Keep    retention.Keep    `json:"keep"`
	// LastUnixMs is when it took its last snapshot, 0 before the first.
	LastUnixMs int64 `json:"last_unix_ms,omitempty"`
}

// Next returns when the next snapshot is due. Time is cut into periods of Every, and each period gets one snapshot. So
// missed periods are not made up for.
func (c *Schedule) Next(now time.Time) time.Time {
	if period := now.Truncate(c.Every); c.LastUnixMs != 0 && period.Equal(time.UnixMilli(c.LastUnixMs).Truncate(c.Every)) {
		return period.Add(c.Every)
	}
	return now
}

// Schedules has the schedules. A volume is in one schedule at most.
type Schedules struct {
	s *Snapshots
	// slots has a token for each schedule that has just started.
	slots chan struct{}
	mu    struct {
		*sync.RWMutex // the Writer's
		all           map[uint64]*Schedule
		failed        map[uint64]failure
		running       map[uint64]bool
	}
}

// failure is the last attempt of a schedule, which has failed.
type failure struct {
	at  time.Time
	why string
}

func newSchedules(s *Snapshots) *Schedules {
	cs := &Schedules{s: s, slots: make(chan struct{}, schedulesAtOnce)}
	cs.mu.RWMutex, cs.mu.all, cs.mu.failed = s.mu.RWMutex, map[uint64]*Schedule{}, map[uint64]failure{}
	cs.mu.running = map[uint64]bool{}
	return cs
}

func (cs *Schedules) load(ctx context.Context) error {
	return metastore.LoadAll(ctx, cs.s.o.Store, scheduleTable, func(_ string, c *Schedule) error {
		cs.mu.all[c.ID] = c
		return nil
	})
}

// put adds a schedule to x, or its removal if it has no volumes.
func (cs *Schedules) put(x *metastore.Tx, c *Schedule) {
	key := fmt.Sprintf("%016x", c.ID)
	if len(c.Volumes) == 0 {
		x.Delete(scheduleTable, key)
	} else {
		x.Put(scheduleTable, key, c)
	}
	x.Apply(func() {
		delete(cs.mu.failed, c.ID)
		if cs.mu.all[c.ID] = c; len(c.Volumes) == 0 {
			delete(cs.mu.all, c.ID)
		}
	})
}

// Check returns the refusal that Set would give, or nil.
func (cs *Schedules) Check(volumes []string, every time.Duration, keep string) error {
	cs.mu.RLock()
	defer cs.mu.RUnlock()
	_, err := cs.make(volumes, every, keep)
	return err
}

// make returns a schedule without an id. The caller holds the turn or the lock.
func (cs *Schedules) make(volumes []string, every time.Duration, keep string) (*Schedule, error) {
	all, err := cs.s.named(volumes)
	c := &Schedule{Every: every}
	for _, v := range all {
		c.Volumes = append(c.Volumes, v.Map.Volume)
	}
	switch {
	case err != nil || every == 0:
	case every < everyMin || every > everyMax:
		err = refuse.As(refuse.Invalid, "a schedule can not take a snapshot every %v: give a time from a minute to a year", every)
	default:
		c.Keep, err = retention.Parse(keep)
	}
	return c, err
}

// Set takes volumes out of their schedules, and gives them a common one unless every is 0. Their snapshots stay.
func (cs *Schedules) Set(ctx context.Context, volumes []string, every time.Duration, keep string) error {
	return cs.s.update(ctx, func(x *metastore.Tx) error {
		c, err := cs.make(volumes, every, keep)
		if err != nil {
			return err
		}
		named := func(id layout.VolumeID) bool { return slices.Contains(c.Volumes, id) }
		for _, old := range cs.mu.all {
			if !slices.ContainsFunc(old.Volumes, named) {
				continue
			}
			if slices.Equal(old.Volumes, c.Volumes) {
				c.LastUnixMs = old.LastUnixMs
			}
			rest := *old
			rest.Volumes = slices.DeleteFunc(slices.Clone(old.Volumes), named)
			cs.put(x, &rest)
		}
		if every != 0 {
			ids := cs.s.ids.In(x)
			c.ID = ids.Schedule
			ids.Schedule++
			cs.put(x, c)
		}
		return nil
	})
}

// Planned is a schedule with the names of its volumes outside the trash.
type Planned struct {
	*Schedule
	Names []string
	// Failure says why the last attempt has failed, empty if it has not.
	Failure string
}

// List returns the schedules that have a volume outside the trash, by the name of their first volume.
func (cs *Schedules) List() []Planned {
	cs.mu.RLock()
	defer cs.mu.RUnlock()
	var out []Planned
	for _, c := range cs.mu.all {
		if names := cs.names(c); len(names) > 0 {
			out = append(out, Planned{c, names, cs.mu.failed[c.ID].why})
		}
	}
	slices.SortFunc(out, func(a, b Planned) int { return cmp.Compare(a.Names[0], b.Names[0]) })
	return out
}

// names returns the volumes of a schedule outside the trash. The caller holds the turn or the lock.
func (cs *Schedules) names(c *Schedule) (names []string) {
	for _, id := range c.Volumes {
		if v := cs.s.o.Volumes.Get(id); v != nil && !v.InTrash {
			names = append(names, v.Name)
		}
	}
	slices.Sort(names)
	return names
}

// fail notes the failure of a schedule. The log has each reason once.
func (cs *Schedules) fail(c *Schedule, err error) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.mu.failed[c.ID].why != err.Error() {
		cs.s.o.Log.Error("a schedule has taken no snapshot, trying again", zap.Strings("volumes", cs.names(c)), zap.Error(err))
	}
	if cs.mu.all[c.ID] != nil {
		cs.mu.failed[c.ID] = failure{cs.s.o.Now(), err.Error()}
	}
}

// serve takes the snapshot of a schedule, and deletes its old ones. The name of the call is that of the period. So a
// term that finds the work half done takes no second snapshot.
func (cs *Schedules) serve(ctx context.Context, c *Schedule) error {
	now := cs.s.o.Now()
	cs.mu.RLock()
	q := &Request{Volumes: cs.names(c), Name: "auto-" + now.UTC().Format("20060102-150405"), scheduled: true}
	q.Call = fmt.Sprintf("schedule %d at %d", c.ID, now.Truncate(c.Every).Unix())
	taken := slices.ContainsFunc(c.Volumes, func(id layout.VolumeID) bool {
		return slices.ContainsFunc(cs.s.of(id), func(r *Record) bool { return r.Request == q.Call && r.State == Ready })
	})
	cs.mu.RUnlock()
	var failed error
	if len(q.Volumes) > 0 && !taken {
		_, failed = cs.s.cutter.take(ctx, ctx, q)
	}
	if err := cmp.Or(failed, cs.prune(ctx, c.ID)); err != nil { // rules that keep fewer may end the failure
		return err
	}
	return cs.s.update(ctx, func(x *metastore.Tx) error {
		if c := cs.mu.all[c.ID]; c != nil {
			next := *c
			next.Volumes = slices.DeleteFunc(slices.Clone(c.Volumes), func(id layout.VolumeID) bool { return cs.s.o.Volumes.Get(id) == nil })
			next.LastUnixMs = now.UnixMilli()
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
			more = len(old) > VolumesMax
			for _, r := range old[:min(len(old), VolumesMax)] {
				cs.s.put(x, r.in(Deleting))
			}
			return nil
		})
	}
	return err
}

// expired returns the snapshots that the rules of a schedule do not keep and that are not in use; c may be nil.
// The caller holds the turn.
func (cs *Schedules) expired(c *Schedule) (out []*Record) {
	if c == nil {
		return nil
	}
	for _, id := range c.Volumes {
		own := slices.DeleteFunc(slices.Clone(cs.s.of(id)), func(r *Record) bool { return !r.Scheduled || r.State != Ready })
		times := make([]time.Time, len(own))
		for i, r := range own {
			times[i] = time.UnixMilli(r.CreatedUnixMs)
		}
		for i, stays := range c.Keep.Stay(times) {
			if !stays && !cs.s.o.Volumes.Awaited(own[i].Version()) && cs.s.Holds.holder(own[i], true) == nil {
				out = append(out, own[i])
			}
		}
	}
	return out
}
