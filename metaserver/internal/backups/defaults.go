package backups

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/labels"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	defaultTable = "defaultschedule"
	// defaultsMax limits the default schedules, and selectorMax the labels of a selector, in bytes.
	defaultsMax = 64
	selectorMax = 1024
	// youthMax is the age up to which a default schedule leaves a new volume alone, unless its interval is shorter.
	youthMax = time.Hour
)

// Selector selects the volumes of a default schedule, and identifies it. The zero value selects all.
type Selector struct {
	Labels string `json:"labels,omitempty"`
	Pool   string `json:"pool,omitempty"`
}

// Message converts s.
func (s Selector) Message() *metav1.VolumeSelector {
	return &metav1.VolumeSelector{Labels: s.Labels, Pool: s.Pool}
}

// String describes the selected volumes.
func (s Selector) String() string { return labels.Describe(s.Labels, s.Pool) }

// command returns the start of a command that changes the default schedule.
func (s Selector) command() string {
	text := "ashlar volume snapshot default-schedule"
	if s.Labels != "" {
		text += " --selector " + names.Shell(s.Labels)
	}
	if s.Pool != "" {
		text += " --pool " + names.Shell(s.Pool)
	}
	if s == (Selector{}) {
		text += " --all"
	}
	return text
}

// Default is a default schedule. It is replaced, never modified.
type Default struct {
	Selector
	snapshots.ScheduleSpec
	// Number orders the default schedules by age.
	Number uint64 `json:"number"`
	// LastVolume is the highest id of a volume when the default schedule was added. The previous release omits it.
	LastVolume layout.VolumeID `json:"last_volume,omitempty"`

	terms    labels.Selector
	template *snapshots.Schedule
}

func (d *Default) key() string { return fmt.Sprintf("%016x", d.Number) }

// parseSelector validates the labels of d, and rewrites them in their canonical form.
func (d *Default) parseSelector() (err error) {
	if len(d.Labels) > selectorMax || strings.ContainsFunc(d.Labels, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return apierr.New(apierr.Invalid, "a selector must be printable text of at most %d bytes", selectorMax)
	}
	if d.terms, err = labels.ParseSelector(d.Labels); err != nil {
		return apierr.New(apierr.Invalid, "%v", err)
	}
	d.Labels = d.terms.String()
	return nil
}

// conditions counts what a volume must meet.
func (d *Default) conditions() int { return d.terms.Len() + min(len(d.Pool), 1) }

// byPrecedence sorts the default schedule with the most conditions first, and among equals the oldest.
func byPrecedence(a, b *Default) int {
	return cmp.Or(cmp.Compare(b.conditions(), a.conditions()), cmp.Compare(a.Number, b.Number))
}

func exempt(v *catalog.VolumeRecord) bool { return v.Labels[labels.DefaultSchedule] == labels.Off }

// defaultOf returns the first of all that selects a volume, or nil.
func defaultOf(all []*Default, v *catalog.VolumeRecord) *Default {
	if exempt(v) {
		return nil
	}
	for _, d := range all {
		if (d.Pool == "" || d.Pool == v.Pool) && d.terms.Matches(v.Labels) {
			return d
		}
	}
	return nil
}

// Begins implements snapshots.Followers. Nobody has chosen a default schedule for a volume that was created after it, so a test
// copy gets the time to be deleted again before it is uploaded. A promoted standby volume is no such copy.
func (b followers) Begins(c *snapshots.Schedule) time.Time {
	if !c.Follows() {
		return time.Time{}
	}
	v := b.o.Catalog.Volumes.Record(c.Volumes[0])
	if v == nil || v.Promotion != (catalog.Promotion{}) {
		return time.Time{}
	}
	created := time.UnixMilli(v.CreatedUnixMs)
	fromFuture := created.Sub(b.o.Now()) > youthMax // a wrong clock must not postpone the first backup for long
	if d := b.lookup(v).selected; d == nil || v.ID <= d.LastVolume || fromFuture {
		return time.Time{}
	}
	return created.Add(min(c.Every, youthMax))
}

// defaults holds the default schedules. The Writer's lock guards it, and it changes only with the turn.
type defaults struct {
	// all is sorted by precedence.
	all     []*Default
	choices choices
	// reserved is as in Reserve.
	reserved func(layout.VolumeID) bool
}

func (b *Backups) loadDefaults(ctx context.Context) error {
	b.defaults.choices.byVolume = map[layout.VolumeID]cachedChoice{}
	b.defaults.reserved = func(layout.VolumeID) bool { return false }
	b.o.Catalog.Snapshots.Schedules.Followers = followers{b}
	b.o.Catalog.Volumes.Reselecting = b.reselect
	b.o.Jobs.Repositories.Hook(jobs.RepositoryHooks{Remove: b.checkNoDefault})
	err := metastore.LoadAll(ctx, b.o.Store, defaultTable, func(_ string, d *Default) (err error) {
		b.defaults.all = append(b.defaults.all, d)
		if d.template, err = d.Template(); err != nil {
			return err
		}
		return d.parseSelector()
	})
	slices.SortFunc(b.defaults.all, byPrecedence)
	return err
}

// checkNoDefault refuses the removal of a repository that a default schedule uses.
func (b *Backups) checkNoDefault(_ *metastore.Tx, r *jobs.Repository) error {
	for _, d := range b.defaults.all {
		if d.Repository == r.Name {
			return apierr.New(apierr.Precondition, "the default schedule for %s backs up to repository %q: end its backups first (%s --no-backup)",
				d.Selector, r.Name, d.command())
		}
	}
	return nil
}

// Defaults returns the default schedules, in order of precedence.
func (b *Backups) Defaults() []*Default {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.defaults.all
}

// WillFollow reports whether a volume's default schedule is the same as spec, and would cost it no snapshot.
func (b *Backups) WillFollow(id layout.VolumeID, spec snapshots.ScheduleSpec) bool {
	b.mu.RLock()
	defer b.mu.RUnlock()
	v := b.o.Catalog.Volumes.Record(id)
	if v == nil {
		return false
	}
	d := defaultOf(b.defaults.all, v)
	if d == nil || d.ScheduleSpec != spec {
		return false
	}
	schedules := b.o.Catalog.Snapshots.Schedules
	last := schedules.Of(id)
	_, lost := schedules.Expiring(schedules.Follower(d.template, id, last), last)
	return len(lost) == 0
}

// removingSchedule refuses to remove the schedule of a volume that follows a default schedule. From a volume's own schedule, the
// default schedule takes over if that loses nothing. A later lookup would count even the oldest snapshot as a loss, which any rules
// are about to delete. The caller holds the turn.
func (b *Backups) removingSchedule(x *metastore.Tx, id layout.VolumeID) error {
	schedules := b.o.Catalog.Snapshots.Schedules
	v := b.o.Catalog.Volumes.Record(id)
	d, last := defaultOf(b.defaults.all, v), b.current(v)
	switch {
	case d == nil || last == nil:
	case last.Follows():
		return apierr.New(apierr.Precondition, "volume %s has no schedule of its own, but follows a default schedule: "+
			"exempt it with a label (ashlar volume label %[1]s %s=%s)", v.Name, labels.DefaultSchedule, labels.Off)
	case b.mayFollow(v) && b.repositoryObstacle(d, nil) == (gap{}):
		if next := schedules.Follower(d.template, id, last); b.lossObstacle(v, d, next, last) == (gap{}) {
			schedules.PutFollower(x, id, next)
		}
	}
	return nil
}

// DefaultRequest sets a default schedule or, without an interval, removes it.
type DefaultRequest struct {
	Selector
	// ScheduleSpec has no Repository and KeepBackups to keep the current ones, unless NoBackups is set.
	snapshots.ScheduleSpec
	NoBackups bool
	// DeleteSnapshots and DeleteBackups allow the change to delete what is kept now. They apply only to the volumes that
	// are selected at present.
	DeleteSnapshots, DeleteBackups bool
}

func (q *DefaultRequest) removes() bool { return q.EverySeconds == 0 && q.Months == 0 }

// Expiry has the existing snapshots (VOLUME@NAME) and backups (ids) that new schedules will delete.
type Expiry struct {
	Snapshots, Backups []string
	// lostSnapshots and lostBackups are those that are kept now.
	lostSnapshots, lostBackups []string
}

// parse returns the requested default schedule. It has the numbers and the backup settings of the one in all that it
// replaces, and no template if the request removes that one.
func (q *DefaultRequest) parse(all []*Default, lastVolume layout.VolumeID) (d *Default, err error) {
	d = &Default{Selector: q.Selector, ScheduleSpec: q.ScheduleSpec, LastVolume: lastVolume}
	if err := d.parseSelector(); err != nil {
		return nil, err
	}
	if (q.NoBackups || q.removes()) && q.Repository+q.KeepBackups != "" {
		return nil, apierr.New(apierr.Invalid, "a request that ends backups cannot also specify a repository or retention rules for backups")
	}
	for _, old := range all {
		d.Number = max(d.Number, old.Number+1)
	}
	if i := slices.IndexFunc(all, func(old *Default) bool { return old.Selector == d.Selector }); i >= 0 {
		d.Number, d.LastVolume = all[i].Number, all[i].LastVolume
		if !q.NoBackups {
			d.Repository = cmp.Or(d.Repository, all[i].Repository)
			d.KeepBackups = cmp.Or(d.KeepBackups, all[i].KeepBackups)
		}
	}
	if q.removes() {
		return d, nil
	}
	if d.template, err = d.Template(); err != nil {
		return nil, err
	}
	d.ScheduleSpec = d.template.Spec()
	return d, nil
}

// DefaultResult is what a change of a default schedule means for the volumes.
type DefaultResult struct {
	Expiry
	// Notes name the volumes whose schedule or backups end, or that change to another default schedule.
	Notes []string
}

// SetDefault carries out a request. A removal ends the schedules of the volumes that no other default schedule selects.
func (b *Backups) SetDefault(ctx context.Context, q *DefaultRequest) (result DefaultResult, err error) {
	if q.Repository != "" && !q.DeleteBackups {
		if _, err := b.o.Jobs.Repositories.FindWritable(q.Repository); err != nil {
			return result, err
		}
		if err := b.awaitScanned(ctx, q.Repository); err != nil {
			return result, err
		}
	}
	err = b.update(ctx, func(x *metastore.Tx) error {
		var last layout.VolumeID
		for v := range b.o.Catalog.Volumes.Each() {
			last = max(last, v.ID)
		}
		d, err := q.parse(b.defaults.all, last)
		if err != nil {
			return err
		}
		if !q.removes() {
			if err := b.o.Catalog.Snapshots.Schedules.CheckLevel(d.template); err != nil {
				return err
			}
		}
		next, err := b.replaced(d)
		if err != nil {
			return err
		}
		// The default schedule is committed last. After an interruption, the previous one therefore still selects all its volumes.
		x, result = b.changeFollowers(x, q, d, next)
		if err := result.check(q); err != nil {
			return err
		}
		if d.template == nil {
			x.Delete(defaultTable, d.key())
		} else {
			x.Put(defaultTable, d.key(), d)
		}
		x.Apply(func() {
			b.defaults.all = next
			b.defaults.choices.forget(func(layout.VolumeID) bool { return true })
			b.wake()
		})
		return nil
	})
	return result, err
}

// changeFollowers adds to x what a request does to the volumes that have a schedule, or that it allows to lose something. d and next
// are the results of parse and replaced. It returns the last transaction.
func (b *Backups) changeFollowers(x *metastore.Tx, q *DefaultRequest, d *Default, next []*Default) (_ *metastore.Tx, result DefaultResult) {
	schedules := b.o.Catalog.Snapshots.Schedules
	notes := volumeNotes{}
	ended := endedBackups{}
	for v := range b.o.Catalog.Volumes.Each() {
		from, to := defaultOf(b.defaults.all, v), defaultOf(next, v)
		if to == from {
			continue
		}
		if x.Len() >= changesMax {
			x = x.Then()
		}
		last := b.current(v)
		switch {
		case to == nil && last.Follows():
			notes.addChange(v, last, from, nil)
			ended.add(v, last, nil, events.Info, fmt.Sprintf("the default schedule for %s was removed", d.Selector))
			schedules.PutFollower(x, v.ID, nil)
		case to != nil && b.governed(v) && (last == nil || !last.Like(to.template)):
			c := schedules.Follower(to.template, v.ID, last)
			b.addExpiry(&result.Expiry, v, c, last)
			notes.addChange(v, last, from, to)
			switch {
			case b.repositoryObstacle(to, last) != (gap{}) && (to != d || !q.DeleteBackups):
				schedules.PutFollower(x, v.ID, last)
			case last != nil || q.DeleteSnapshots || q.DeleteBackups:
				ended.add(v, last, to, events.Info, "a default schedule was changed")
				schedules.PutFollower(x, v.ID, c)
			}
		}
	}
	b.recordEnded(x, ended)
	result.Notes = notes.texts()
	return x, result
}

// replaced returns the default schedules after d has replaced or removed the one with its selector.
func (b *Backups) replaced(d *Default) ([]*Default, error) {
	next := slices.DeleteFunc(slices.Clone(b.defaults.all), func(old *Default) bool { return old.Selector == d.Selector })
	isNew := len(next) == len(b.defaults.all)
	switch {
	case d.template == nil && isNew:
		return nil, apierr.New(apierr.NotFound, "there is no default schedule for %s: see ashlar volume snapshot default-schedule", d.Selector)
	case d.template == nil:
		return next, nil
	case len(next) >= defaultsMax:
		return nil, apierr.New(apierr.Exhausted, "the cluster has reached the limit of %d default schedules: remove one, or give its volumes a common label", defaultsMax)
	case isNew && d.Pool != "" && b.o.Catalog.Inbound.Pool(d.Pool) != d.Pool:
		return nil, apierr.New(apierr.NotFound, "there is no pool %.80q: see ashlar pool list", d.Pool)
	}
	if d.Repository != "" {
		if _, err := b.o.Jobs.Repositories.FindWritable(d.Repository); err != nil {
			return nil, err
		}
	}
	next = append(next, d)
	slices.SortFunc(next, byPrecedence)
	return next, nil
}

// addExpiry adds to e what a volume's schedule c will delete in place of last. The caller holds the turn or the lock.
func (b *Backups) addExpiry(e *Expiry, v *catalog.VolumeRecord, c, last *snapshots.Schedule) {
	all, lost := b.o.Catalog.Snapshots.Schedules.Expiring(c, last)
	e.Snapshots = append(e.Snapshots, all...)
	e.lostSnapshots = append(e.lostSnapshots, lost...)
	if c.Backup == nil {
		return
	}
	chain, taken := scheduledOf(b.list(c.Backup.Repository).chains[Family(v)], Family(v), anyBackup)
	expires, isLost := c.ExpiringBackups(last, taken, b.o.Now())
	for i, r := range chain {
		if !expires[i] || b.beforeSalvage(r) {
			continue
		}
		e.Backups = append(e.Backups, r.ID)
		if isLost[i] {
			e.lostBackups = append(e.lostBackups, r.ID)
		}
	}
}

// check sorts the lists, and returns an error if q does not allow the deletions.
func (e *Expiry) check(q *DefaultRequest) error {
	for _, list := range []*[]string{&e.Snapshots, &e.Backups, &e.lostSnapshots, &e.lostBackups} {
		slices.Sort(*list)
		*list = slices.Compact(*list)
	}
	switch {
	case len(e.lostSnapshots) > 0 && !q.DeleteSnapshots:
		return apierr.New(apierr.Precondition, "this would delete snapshots that are currently kept (%d): %s. Nothing was changed: %s, or %s",
			len(e.lostSnapshots), format.Few(e.lostSnapshots, namesMax),
			action.KeepSnapshots.Say("specify --keep rules that keep them"), action.DeleteSnapshots.Say("add --delete-snapshots"))
	case len(e.lostBackups) > 0 && !q.DeleteBackups:
		return apierr.New(apierr.Precondition, "this would delete backups that are currently kept (%d): %s. Nothing was changed: %s, or %s",
			len(e.lostBackups), format.Few(e.lostBackups, namesMax),
			action.KeepBackups.Say("specify --keep-backups rules that keep them"), action.DeleteBackups.Say("add --delete-backups"))
	}
	return nil
}
