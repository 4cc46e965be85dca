package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/qos"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	pendingTable = "recovery"
	eventSubject = "recovery"
	// pendingEvery is the interval at which pending records are checked.
	pendingEvery = 200 * time.Millisecond
	// scheduleWait bounds an attempt to set a schedule, which may wait for a repository while other volumes need their LUNs.
	scheduleWait = 2 * time.Second
	// errorsMax limits the errors that are kept for the command.
	errorsMax = 100
)

// pending is what is set up when some volumes are complete: the LUNs, limit and labels of one volume, or a schedule.
type pending struct {
	Volumes  []layout.VolumeID `json:"volumes"`
	LUNs     []mapping         `json:"luns,omitempty"`
	Limit    qos.Limit         `json:"limit,omitzero"`
	Labels   map[string]string `json:"labels,omitempty"`
	Schedule *pendingSchedule  `json:"schedule,omitempty"`
}

type mapping struct {
	IQN      string `json:"iqn"`
	LUN      uint32 `json:"lun"`
	ReadOnly bool   `json:"read_only,omitempty"`
}

type pendingSchedule struct {
	timing
	// Repository is the name of the repository for backups, or empty.
	Repository  string `json:"repository,omitempty"`
	KeepBackups string `json:"keep_backups,omitempty"`
}

// key sorts the schedules last, because hosts wait for the LUNs.
func (p *pending) key() string {
	kind := "luns"
	if p.Schedule != nil {
		kind = "schedule"
	}
	return fmt.Sprintf("%s/%016x", kind, uint64(p.Volumes[0]))
}

// update changes the table, and then the same records in memory.
func (r *Recoverer) update(ctx context.Context, change func(*metastore.Tx), apply func()) error {
	return r.o.Catalog.Writer().Update(ctx, func(x *metastore.Tx) error {
		x.Quiet = true
		change(x)
		x.Apply(func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			apply()
		})
		return nil
	})
}

// setLocked replaces a record in memory, or removes it if p is nil.
func (r *Recoverer) setLocked(key string, p *pending) {
	if old := r.mu.pending[key]; old != nil {
		for _, id := range old.Volumes {
			r.mu.reserved[id]--
		}
	}
	delete(r.mu.pending, key)
	if p != nil {
		r.mu.pending[key] = p
		for _, id := range p.Volumes {
			r.mu.reserved[id]++
		}
	}
}

func (r *Recoverer) put(ctx context.Context, p *pending) error {
	return r.update(ctx, func(x *metastore.Tx) { x.Put(pendingTable, p.key(), p) }, func() { r.setLocked(p.key(), p) })
}

// promised returns the volumes of the pending LUNs, by IQN.
func (r *Recoverer) promised() map[string][]layout.VolumeID {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := map[string][]layout.VolumeID{}
	for _, p := range r.mu.pending {
		for _, m := range p.LUNs {
			out[m.IQN] = append(out[m.IQN], p.Volumes[0])
		}
	}
	return out
}

// RecoverAfterRestore drops all pending work, because an administrator may have done and undone it in the lost history.
func (r *Recoverer) RecoverAfterRestore(ctx context.Context) error {
	return r.update(ctx, func(x *metastore.Tx) { x.DeleteAll(pendingTable, "") }, func() {
		clear(r.mu.pending)
		clear(r.mu.reserved)
	})
}

// Run sets up the volumes whose restores have ended, until ctx is done or the store becomes unusable.
func (r *Recoverer) Run(ctx context.Context) error {
	return metastore.Loop{
		Every: pendingEvery, Step: r.advancePending,
		Log: r.o.Log, Failure: "cannot continue the recovery, retrying",
	}.Run(ctx)
}

// advancePending advances each pending recovery, up to the first error.
func (r *Recoverer) advancePending(ctx context.Context) error {
	r.mu.Lock()
	keys := slices.Sorted(maps.Keys(r.mu.pending))
	r.mu.Unlock()
	for _, key := range keys {
		if err := r.inTurn(ctx, func() error { return r.advance(ctx, key) }); err != nil {
			return err
		}
	}
	return nil
}

// advance carries out a pending record and removes it, unless one of its volumes is incomplete.
func (r *Recoverer) advance(ctx context.Context, key string) error {
	r.mu.Lock()
	p := r.mu.pending[key]
	r.mu.Unlock()
	if p == nil {
		return nil
	}
	names, ready := r.namesOf(p)
	var err error
	switch {
	case len(names) < len(p.Volumes): // the restore has failed, and its job says why
	case !ready || r.awaitsLabels(p):
		return nil
	case p.Schedule != nil:
		err = r.setSchedule(ctx, p, names)
	default:
		err = r.export(ctx, p, names[0])
	}
	if err != nil {
		return err
	}
	return r.update(ctx, func(x *metastore.Tx) { x.Delete(pendingTable, key) }, func() { r.setLocked(key, nil) })
}

// namesOf returns the names of a record's volumes that still exist, and whether all of those are complete.
func (r *Recoverer) namesOf(p *pending) (names []string, ready bool) {
	w := r.o.Catalog.Writer()
	w.RLock()
	defer w.RUnlock()
	ready = true
	for _, id := range p.Volumes {
		if v := r.o.Catalog.Inbound.Get(id); v != nil && v.Trash == nil && !isStandby(v) {
			names, ready = append(names, v.Name), ready && !v.Clone.Preparing()
		}
	}
	return names, ready
}

// export sets the limit and labels of a volume, and then maps it.
func (r *Recoverer) export(ctx context.Context, p *pending, name string) error {
	_, err := r.o.Catalog.Volumes.ChangeLimit(ctx, name, func(old qos.Limit) (qos.Limit, error) { return cmp.Or(old, p.Limit), nil })
	if err = r.report(err, "set the limit of volume "+name); err != nil {
		return err
	}
	_, err = r.o.Catalog.Volumes.Label(ctx, name, p.Labels, nil)
	if err = r.report(err, "label volume "+name); err != nil {
		return err
	}
	for _, m := range p.LUNs {
		_, err := r.o.Catalog.Targets.MapLUN(ctx, m.IQN, m.LUN, name, catalog.MapOptions{ReadOnly: m.ReadOnly, Consent: asRecovered})
		if err = r.report(err, "map volume "+name); err != nil {
			return err
		}
	}
	return nil
}

// setSchedule gives volumes their recovered schedule, unless one has its own. A default schedule applies instead only if the volume
// followed one with the same settings.
func (r *Recoverer) setSchedule(ctx context.Context, p *pending, names []string) error {
	var own, following bool
	w := r.o.Catalog.Writer()
	w.RLock()
	for _, id := range p.Volumes {
		c := r.o.Catalog.Snapshots.Schedules.Of(id)
		own = own || c != nil && !c.Follows()
		following = following || c.Follows()
	}
	w.RUnlock()
	s := p.Schedule
	if own || s.Follows && r.o.Backups.WillFollow(p.Volumes[0], s.spec(s.Repository, s.KeepBackups)) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, scheduleWait)
	defer cancel()
	err := r.o.Backups.RecoverSchedule(ctx, &snapshots.ScheduleRequest{
		Volumes: names, Every: time.Duration(s.EverySeconds) * time.Second, Months: s.Months, At: s.At, Zone: s.Zone, Keep: s.Keep,
		Repository: s.Repository, KeepBackups: s.KeepBackups,
	})
	return r.report(s.explainRetention(err, names, following), "schedule "+strings.Join(names, ","))
}

// report records err if it is a rejection, which a retry would not change. It returns any other error.
func (r *Recoverer) report(err error, what string) error {
	var why *apierr.Error
	if !errors.As(err, &why) {
		return err
	}
	text := "cannot " + what + ": " + why.Text
	r.o.Events.Record(events.Event{
		Kind: events.Backup, Action: "failed", Severity: events.Warning, Subject: eventSubject,
		Text: "The recovery " + text + ". Then run ashlar cluster recover again.",
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.mu.errors) < errorsMax {
		r.mu.errors = append(r.mu.errors, text)
	}
	return nil
}
