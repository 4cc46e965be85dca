package backups

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/control/labels"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// followersAtOnce volumes change their schedule every workEvery at most. Each may take its first snapshot immediately.
	followersAtOnce = 20
	// blockedRetry is the interval at which a blocked volume is checked again.
	blockedRetry = time.Minute
)

// blockage says why a volume could not follow a default schedule.
type blockage struct {
	of  *Default
	at  time.Time
	why gap
}

// Reserve sets the function that returns the volumes whose labels or schedule a recovery has yet to set. Default schedules
// leave these alone. It is called with the turn or the lock held. Reserve must be called before Run.
func (b *Backups) Reserve(volumes func() map[layout.VolumeID]bool) { b.defaults.reserved = volumes }

// governed reports whether default schedules decide on a volume's schedule at present. The caller holds the turn or the lock.
func (b *Backups) governed(v *catalog.VolumeRecord) bool {
	c := b.o.Catalog.Snapshots.Schedules.Of(v.ID)
	return !b.o.Catalog.Rests(v) && !v.Clone.Preparing() && (c == nil || c.Follows())
}

// differs reports whether the schedule of a volume has to change if d, which may be nil, is its default schedule. A
// volume that no default schedule selects any more keeps its copy, unless it is exempt (invariant 15).
func (b *Backups) differs(v *catalog.VolumeRecord, d *Default) bool {
	c := b.o.Catalog.Snapshots.Schedules.Of(v.ID)
	switch {
	case !b.governed(v):
		return false
	case c == nil:
		return d != nil
	case d == nil:
		return exempt(v)
	}
	return !c.Like(d.template)
}

// whyBlocked returns why a volume does not follow its default schedule d, or the zero value. The caller holds the turn or the lock.
func (b *Backups) whyBlocked(v *catalog.VolumeRecord, d *Default) gap {
	if k, ok := b.defaults.blocked[v.ID]; ok && k.of == d && b.differs(v, d) {
		return k.why
	}
	return gap{}
}

// dueFollowers returns the next volumes whose schedule has to change. Blocked ones come last. The caller holds the turn or
// the lock.
func (b *Backups) dueFollowers() (due []*catalog.VolumeRecord) {
	reserved := b.defaults.reserved()
	now := b.o.Now()
	for v := range b.o.Catalog.Volumes.Each() {
		d := defaultOf(b.defaults.all, v)
		k := b.defaults.blocked[v.ID]
		pausing := k.of == d && now.Sub(k.at).Abs() < blockedRetry
		if b.differs(v, d) && !pausing && !reserved[v.ID] {
			due = append(due, v)
		}
	}
	slices.SortFunc(due, func(v, w *catalog.VolumeRecord) int {
		return cmp.Or(b.defaults.blocked[v.ID].at.Compare(b.defaults.blocked[w.ID].at), cmp.Compare(v.ID, w.ID))
	})
	return due[:min(len(due), followersAtOnce)]
}

// applyDefaults gives some volumes a copy of their default schedule, or takes it away.
func (b *Backups) applyDefaults(ctx context.Context) error {
	now := b.o.Now()
	if now.Sub(b.defaults.applied).Abs() < workEvery*9/10 { // a tick may come slightly early
		return nil
	}
	b.defaults.applied = now
	b.mu.RLock()
	idle := len(b.defaults.permits) == 0 && len(b.dueFollowers()) == 0
	b.mu.RUnlock()
	if idle {
		return nil
	}
	return b.update(ctx, func(x *metastore.Tx) error {
		ended := endedBackups{}
		for _, v := range b.dueFollowers() {
			b.follow(x, v, ended)
		}
		b.recordEnded(x, ended)
		x.Apply(func() {
			maps.DeleteFunc(b.defaults.permits, func(id layout.VolumeID, p permit) bool { return !b.awaits(id, p.of) })
			maps.DeleteFunc(b.defaults.blocked, func(id layout.VolumeID, k blockage) bool { return !b.awaits(id, k.of) })
		})
		return nil
	})
}

// awaits reports whether d is the default schedule of a volume that does not follow it yet.
func (b *Backups) awaits(id layout.VolumeID, d *Default) bool {
	v := b.o.Catalog.Volumes.Record(id)
	return v != nil && defaultOf(b.defaults.all, v) == d && b.differs(v, d)
}

// follow adds the change of a volume's schedule to x and to ended, or notes why it is blocked.
func (b *Backups) follow(x *metastore.Tx, v *catalog.VolumeRecord, ended endedBackups) {
	schedules := b.o.Catalog.Snapshots.Schedules
	old := schedules.Of(v.ID)
	d := defaultOf(b.defaults.all, v)
	if d == nil {
		schedules.RemoveFollower(x, v.ID)
		ended.add(v, old, nil, events.Info, fmt.Sprintf("the label %s=%s was set", labels.DefaultSchedule, labels.Off))
		return
	}
	if why := b.obstacle(v, d); why.cause != "" {
		x.Apply(func() {
			b.defaults.blocked[v.ID] = blockage{d, b.o.Now(), why}
			delete(b.defaults.permits, v.ID)
		})
		return
	}
	schedules.PutFollower(x, schedules.Follower(d.template, v.ID))
	if b.defaults.permits[v.ID].of == d {
		ended.add(v, old, d, events.Info, "a default schedule was changed")
	} else {
		ended.add(v, old, d, events.Warning, fmt.Sprintf("the default schedule for %s applies now", d.Selector))
	}
}

// effectiveSchedule returns the schedule that a volume has once its default schedule has been applied, or nil. A request that
// depends on it thus has the same result before and after that. The caller holds the turn.
func (b *Backups) effectiveSchedule(id layout.VolumeID) *snapshots.Schedule {
	schedules := b.o.Catalog.Snapshots.Schedules
	c := schedules.Of(id)
	v := b.o.Catalog.Volumes.Record(id)
	if v == nil || c != nil && !c.Follows() {
		return c
	}
	switch d := defaultOf(b.defaults.all, v); {
	case exempt(v):
		return nil
	case d == nil || c != nil && c.Like(d.template) || b.obstacle(v, d).cause != "":
		return c
	default:
		return schedules.Follower(d.template, id)
	}
}

// obstacle returns why a volume cannot start to follow d, or the zero value. The caller holds the turn.
func (b *Backups) obstacle(v *catalog.VolumeRecord, d *Default) gap {
	allowed := b.defaults.permits[v.ID]
	if allowed.of != d {
		allowed = permit{}
	}
	if d.Repository != "" {
		if _, err := b.o.Jobs.Repositories.FindWritable(d.Repository); err != nil {
			return gap{cause: fmt.Sprintf("the default schedule for %s cannot make backups: %v", d.Selector, err)}
		}
		if !b.scanned(b.list(d.Repository)) && !allowed.backups {
			return gap{cause: fmt.Sprintf("repository %s has not been read yet: see ashlar repository list", d.Repository)}
		}
	}
	var e Expiry
	b.addExpiry(&e, v, b.o.Catalog.Snapshots.Schedules.Follower(d.template, v.ID))
	if (len(e.lostSnapshots) == 0 || allowed.snapshots) && (len(e.lostBackups) == 0 || allowed.backups) {
		return gap{}
	}
	flags := ""
	if len(e.lostSnapshots) > 0 {
		flags += " --delete-snapshots"
	}
	if len(e.lostBackups) > 0 {
		flags += " --delete-backups"
	}
	return gap{
		fmt.Sprintf("the default schedule for %s would delete snapshots (%d) or backups (%d) that are kept now",
			d.Selector, len(e.lostSnapshots), len(e.lostBackups)),
		fmt.Sprintf("give the volume a schedule of its own, or allow that (%s%s)", d.command(), flags),
	}
}
