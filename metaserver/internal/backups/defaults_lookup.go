package backups

import (
	"fmt"
	"iter"
	"maps"
	"sync"

	"github.com/ashlar-storage/ashlar/internal/control/labels"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// This file implements invariant 19. The caller of each function but Reserve holds the turn or the lock.

// choice is the schedule of a volume, with the reason.
type choice struct {
	schedule *snapshots.Schedule
	// selected is the default schedule that selects the volume, or nil. obstacle says why it does not apply.
	selected *Default
	obstacle gap
}

// scheduleFor returns the schedule of a volume. last is the one that it has had so far, or nil.
func (b *Backups) scheduleFor(v *catalog.VolumeRecord, last *snapshots.Schedule) choice {
	d := defaultOf(b.defaults.all, v)
	out := choice{schedule: last, selected: d}
	switch {
	case last != nil && !last.Follows():
	case exempt(v):
		out.schedule = nil
	case d != nil && (last == nil || !last.Like(d.template)):
		next := b.o.Catalog.Snapshots.Schedules.Follower(d.template, v.ID, last)
		out.obstacle = b.repositoryObstacle(d, last)
		if out.obstacle == (gap{}) {
			out.obstacle = b.lossObstacle(v, d, next, last)
		}
		if out.obstacle == (gap{}) {
			out.schedule = next
		}
	}
	return out
}

// repositoryObstacle returns why the repository of d keeps a volume at its last schedule, or the zero value.
func (b *Backups) repositoryObstacle(d *Default, last *snapshots.Schedule) gap {
	if d.Repository == "" {
		return gap{}
	}
	if last != nil {
		if _, err := b.o.Jobs.Repositories.FindWritable(d.Repository); err != nil {
			return gap{cause: fmt.Sprintf("the default schedule for %s cannot make backups: %v", d.Selector, err)}
		}
	}
	if !b.scanned(b.list(d.Repository)) {
		return gap{cause: fmt.Sprintf("repository %s has not been read yet: see ashlar repository list", d.Repository)}
	}
	return gap{}
}

// lossObstacle says so if the schedule next, from d, would delete what last keeps. Otherwise it returns the zero value.
func (b *Backups) lossObstacle(v *catalog.VolumeRecord, d *Default, next, last *snapshots.Schedule) gap {
	var e Expiry
	b.addExpiry(&e, v, next, last)
	flags := ""
	if len(e.lostSnapshots) > 0 {
		flags += " --delete-snapshots"
	}
	if len(e.lostBackups) > 0 {
		flags += " --delete-backups"
	}
	if flags == "" {
		return gap{}
	}
	return gap{
		fmt.Sprintf("the default schedule for %s would delete snapshots (%d) or backups (%d) that are kept now",
			d.Selector, len(e.lostSnapshots), len(e.lostBackups)),
		fmt.Sprintf("give the volume a schedule of its own, or allow that (%s%s)", d.command(), flags),
	}
}

// Reserve sets the function that reports whether a recovery has yet to set the labels or the schedule of a volume. It is called
// with the turn or the lock held. Reserve must be called before Run.
func (b *Backups) Reserve(reserved func(layout.VolumeID) bool) { b.defaults.reserved = reserved }

func (b *Backups) stored(id layout.VolumeID) *snapshots.Schedule {
	return b.o.Catalog.Snapshots.Schedules.Stored(id)
}

// governed reports whether default schedules decide on a volume's schedule at present.
func (b *Backups) governed(v *catalog.VolumeRecord) bool {
	c := b.stored(v.ID)
	return (c == nil || c.Follows()) && b.mayFollow(v)
}

// mayFollow reports whether a volume would be governed without a schedule of its own.
func (b *Backups) mayFollow(v *catalog.VolumeRecord) bool {
	return !b.o.Catalog.Rests(v) && !v.Clone.Preparing() && !b.defaults.reserved(v.ID)
}

// current returns the schedule of a volume without the cache, for a decision that is stored.
func (b *Backups) current(v *catalog.VolumeRecord) *snapshots.Schedule {
	if !b.governed(v) {
		return b.stored(v.ID)
	}
	return b.inherited(v.ID)
}

// inherited returns the schedule that a volume's own replaces, without the cache. It is the same during a restore, import or
// clone as after it.
func (b *Backups) inherited(id layout.VolumeID) *snapshots.Schedule {
	return b.scheduleFor(b.o.Catalog.Volumes.Record(id), b.stored(id)).schedule
}

// choices caches the results of scheduleFor, so that an idle second matches no selector and evaluates no rules. Its mutex is taken after
// the Writer's lock.
type choices struct {
	sync.Mutex
	byVolume map[layout.VolumeID]cachedChoice
	misses   int
}

// cachedChoice is a choice with its inputs. Records are replaced and never modified, so their pointers show each change.
type cachedChoice struct {
	choice
	volume *catalog.VolumeRecord
	stored *snapshots.Schedule
	causes causes
}

// causes has what else may begin or end an obstacle.
type causes struct {
	repository         gap
	snapshots, backups int
	// minute is set for a blocked volume, because a loss also depends on the time of the next snapshot.
	minute int64
}

func (b *Backups) causesOf(c cachedChoice) causes {
	if c.selected == nil || c.schedule == c.stored && c.obstacle == (gap{}) {
		return causes{}
	}
	chain := b.list(c.selected.Repository).chains[Family(c.volume)]
	out := causes{repository: b.repositoryObstacle(c.selected, c.stored), snapshots: len(b.o.Catalog.Snapshots.Records(c.volume.ID)), backups: len(chain)}
	if c.obstacle != (gap{}) {
		out.minute = (b.o.Now().Unix() + int64(c.volume.ID%60)) / 60 // the volumes take turns
	}
	return out
}

// lookup returns the schedule of a volume. No default schedule selects one that is not governed.
func (b *Backups) lookup(v *catalog.VolumeRecord) choice {
	stored := b.stored(v.ID)
	if stored == nil && len(b.defaults.all) == 0 || !b.governed(v) {
		return choice{schedule: stored}
	}
	cache := &b.defaults.choices
	cache.Lock()
	defer cache.Unlock()
	c := cache.byVolume[v.ID]
	if c.volume != v || c.stored != stored || c.causes != b.causesOf(c) {
		c = cachedChoice{choice: b.scheduleFor(v, stored), volume: v, stored: stored}
		c.causes = b.causesOf(c)
		cache.byVolume[v.ID] = c
		cache.misses++
	}
	return c.choice
}

// forget removes the choices for some volumes from the cache.
func (cache *choices) forget(which func(layout.VolumeID) bool) {
	cache.Lock()
	defer cache.Unlock()
	maps.DeleteFunc(cache.byVolume, func(id layout.VolumeID, _ cachedChoice) bool { return which(id) })
}

// reselect stores the schedule of a volume in the transaction that changes its labels or its pool. The result is thus the same
// before and after the volume's first snapshot.
func (b *Backups) reselect(x *metastore.Tx, old, v *catalog.VolumeRecord) {
	if b.governed(old) && (defaultOf(b.defaults.all, v) != defaultOf(b.defaults.all, old) || exempt(v) != exempt(old)) {
		last := b.current(old)
		b.storeChoice(x, v, last, b.scheduleFor(v, last))
	}
}

// storeChoice adds a choice to x, with an event if it ends the backups of the last schedule.
func (b *Backups) storeChoice(x *metastore.Tx, v *catalog.VolumeRecord, last *snapshots.Schedule, to choice) {
	b.o.Catalog.Snapshots.Schedules.PutFollower(x, v.ID, to.schedule)
	ended := endedBackups{}
	switch {
	case exempt(v):
		ended.add(v, last, nil, events.Info, fmt.Sprintf("the label %s=%s was set", labels.DefaultSchedule, labels.Off))
	case to.schedule != last:
		ended.add(v, last, to.selected, events.Warning, fmt.Sprintf("the default schedule for %s applies now", to.selected.Selector))
	}
	b.recordEnded(x, ended)
}

// followers implements snapshots.Followers.
type followers struct{ *Backups }

func (b followers) Of(id layout.VolumeID) *snapshots.Schedule {
	if v := b.o.Catalog.Volumes.Record(id); v != nil {
		return b.lookup(v).schedule
	}
	return b.stored(id)
}

func (b followers) Candidates() iter.Seq[layout.VolumeID] {
	return func(yield func(layout.VolumeID) bool) {
		for v := range b.o.Catalog.Volumes.Each() {
			if len(b.defaults.all) == 0 || !yield(v.ID) {
				return
			}
		}
	}
}

func (b followers) Store(x *metastore.Tx, id layout.VolumeID) {
	v := b.o.Catalog.Volumes.Record(id)
	if v == nil || !b.governed(v) {
		return
	}
	last := b.stored(id)
	to := b.scheduleFor(v, last)
	switch c := to.schedule; {
	case c == last: // an obstacle has arisen since the cached choice
		b.defaults.choices.forget(func(other layout.VolumeID) bool { return other == id })
	case last == nil && c.Backup != nil:
		// The time for the first backup of a new volume has started with the end of its wait.
		if begins := b.Begins(c); !begins.IsZero() && b.o.Now().Before(c.After(c.After(begins))) {
			c.Backup.SinceUnixMs = begins.UnixMilli()
		}
	}
	b.storeChoice(x, v, last, to)
}
