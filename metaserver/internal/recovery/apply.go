package recovery

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/qos"
	"github.com/ashlar-storage/ashlar/metaserver/internal/restores"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Options configure a Publisher and a Recoverer.
type Options struct {
	Store    *metastore.Store
	Catalog  *catalog.Catalog
	Jobs     *jobs.Engine
	Backups  *backups.Backups
	Restores *restores.Manager
	Events   *events.Log
	Log      *zap.Logger
	// Backup writes a backup of the metadata.
	Backup func(context.Context, io.Writer) error
}

// Recoverer recreates a lost cluster in this one. It is safe for concurrent use.
type Recoverer struct {
	o Options
	// turn holds a token. Its holder may plan and apply, or work on pending records.
	turn chan struct{}
	// mu is taken after the Writer's lock.
	mu struct {
		sync.Mutex
		pending map[string]*pending
		// reserved counts the pending records that have each volume.
		reserved map[layout.VolumeID]int
		errors   []string
	}
}

// Open loads the pending work of earlier recoveries.
func Open(ctx context.Context, o Options) (*Recoverer, error) {
	r := &Recoverer{o: o, turn: make(chan struct{}, 1)}
	r.turn <- struct{}{}
	r.mu.pending = map[string]*pending{}
	r.mu.reserved = map[layout.VolumeID]int{}
	o.Backups.Reserve(r.reserved)
	return r, metastore.LoadAll(ctx, o.Store, pendingTable, func(key string, p *pending) error {
		r.setLocked(key, p)
		return nil
	})
}

// inTurn calls f while it holds the turn.
func (r *Recoverer) inTurn(ctx context.Context, f func() error) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-r.turn:
	}
	defer func() { r.turn <- struct{}{} }()
	return f()
}

// Recover serves Admin.RecoverCluster. If it is interrupted, the same request continues the work.
func (r *Recoverer) Recover(ctx context.Context, q *metav1.RecoverClusterRequest) (*metav1.RecoverClusterReply, error) {
	if q.GetProgressOnly() {
		return r.withProgress(&metav1.RecoverClusterReply{AsOfUnixMs: q.GetAsOfUnixMs()}), nil
	}

	in, err := r.o.Jobs.Repositories.Find(q.GetRepository())
	if err != nil {
		return nil, err
	}
	from := &reader{own: r.o.Jobs.Cluster(), asOf: q.GetAsOfUnixMs(), ask: func(ctx context.Context, spec *metav1.WorkSpec) (*metav1.WorkResult, error) {
		return r.o.Jobs.Ask(ctx, in.Name, spec)
	}}
	if q.GetRepository() != "" {
		from.repository = names.Shell(in.Name)
	}
	src, err := from.read(ctx, q.GetCluster())
	if err != nil {
		return nil, err
	}
	for _, b := range src.latest {
		b.Repository = in.Name
	}

	var gone map[backups.Ref]error
	if q.GetAsOfUnixMs() != 0 && !q.GetZeroLost() && !q.GetNoRestore() {
		gone = r.o.Backups.FindGone(ctx, slices.Collect(maps.Values(src.latest)), q.GetAsOfUnixMs())
	}

	var p *plan
	err = r.inTurn(ctx, func() error {
		p = newPlan(src, r.local(q.GetPool(), gone), q)
		r.planDefaults(p)
		if q.GetDryRun() {
			return nil
		}
		if err := r.o.Store.Audit.Note(ctx); err != nil {
			return err
		}
		return r.apply(metastore.Bookkeeping(ctx), p)
	})
	if err != nil {
		return nil, err
	}
	return r.withProgress(&metav1.RecoverClusterReply{
		Jobs: r.jobsOf(p), Repository: in.Name, Cluster: src.cluster, DescribedUnixMs: src.UnixMs, Steps: p.steps, Notes: p.notes,
		AsOfUnixMs: q.GetAsOfUnixMs(),
	}), nil
}

func (r *Recoverer) withProgress(m *metav1.RecoverClusterReply) *metav1.RecoverClusterReply {
	r.mu.Lock()
	defer r.mu.Unlock()
	m.Pending = uint32(len(r.mu.pending))
	m.Errors = slices.Clone(r.mu.errors)
	return m
}

// jobsOf returns the jobs that are restoring the volumes of a plan.
func (r *Recoverer) jobsOf(p *plan) (out []uint64) {
	ids := map[layout.VolumeID]bool{}
	for _, v := range p.volumes {
		ids[v.id] = v.id != 0
	}
	for _, j := range r.o.Jobs.Jobs() {
		if j.Kind == "restore" && slices.ContainsFunc(j.Parts, func(part jobs.Part) bool { return ids[part.VolumeID] }) {
			out = append(out, j.ID)
		}
	}
	return out
}

func (r *Recoverer) local(pool string, gone map[backups.Ref]error) *local {
	l := &local{
		view: r.o.Catalog.View(), repositories: r.o.Jobs.Repositories.All(),
		scheduled: map[layout.VolumeID]bool{}, followed: map[layout.VolumeID]snapshots.ScheduleSpec{},
	}
	for _, c := range r.o.Catalog.Snapshots.Schedules.List() {
		for _, id := range c.Volumes {
			if c.Follows() {
				l.followed[id] = r.o.Backups.Portable(c.Spec())
			} else {
				l.scheduled[id] = true
			}
		}
	}
	l.promised = r.promised()
	planned := map[string]uint64{} // the data of the volumes that have passed, by pool
	l.check = func(b *metav1.VolumeBackup, name string) (string, error) {
		if err := gone[backups.GroupOf(b)]; err != nil {
			return "", err
		}
		err := r.o.Restores.Check(restores.Request{Backups: []*metav1.VolumeBackup{b}, Names: []string{name}, Pool: pool, KeepIdentity: true})
		own := r.o.Catalog.Inbound.Pool(b.GetPool())
		to := cmp.Or(pool, own)
		if err == nil && planned[to] > 0 && b.GetDataBytes() > 0 {
			err = r.o.Catalog.JobSpace.AdmitRecovery(name, to, planned[to]+b.GetDataBytes())
		}
		if err == nil {
			planned[to] += b.GetDataBytes()
		}
		return own, err
	}
	return l
}

// rejected marks steps as failed if err is a rejection, so that the recovery continues with the others. It returns any
// other error.
func rejected(err error, steps ...*metav1.RecoveryStep) error {
	var why *apierr.Error
	if !errors.As(err, &why) {
		return err
	}
	for _, s := range steps {
		s.Action = fail
		s.Detail = why.Text
	}
	return nil
}

// apply carries out a plan, and updates its steps. The targets come first, because pending LUNs need them.
func (r *Recoverer) apply(ctx context.Context, p *plan) error {
	r.mu.Lock()
	r.mu.errors = nil
	r.mu.Unlock()
	if slices.ContainsFunc(p.steps, func(s *metav1.RecoveryStep) bool { return s.GetAction() == create }) {
		r.o.Events.Record(events.Event{Kind: events.Backup, Action: "recovering", Subject: eventSubject, Text: "The recovery of cluster " + p.src.cluster + " started."})
	}

	for _, t := range p.targets {
		if err := r.createTarget(ctx, t); err != nil {
			return err
		}
	}

	// The volumes of one backup are restored by one job, so they become usable together.
	groups := map[string][]*volumePlan{}
	for _, family := range slices.Sorted(maps.Keys(p.volumes)) {
		if v := p.volumes[family]; v.backup != nil {
			key := v.backup.GetRef().GetCluster() + "/" + v.backup.GetRef().GetId()
			groups[key] = append(groups[key], v)
		} else if err := r.remember(ctx, v); err != nil {
			return err
		}
	}
	for _, key := range slices.Sorted(maps.Keys(groups)) {
		if err := r.restore(ctx, groups[key], p.q); err != nil {
			return err
		}
	}

	for _, s := range p.schedules {
		next := &pending{Schedule: &s.pendingSchedule}
		for _, v := range s.volumes {
			next.Volumes = append(next.Volumes, v.id)
		}
		if slices.Contains(next.Volumes, 0) {
			s.step.Action = skip
			s.step.Detail = "a volume is not recovered"
		} else if err := r.put(ctx, next); err != nil {
			return err
		}
	}
	return r.createDefaults(ctx, p)
}

// asRecovered accepts the access that the lost cluster had.
var asRecovered = catalog.Consent{Reuse: true, Shared: true, Open: true}

func (r *Recoverer) createTarget(ctx context.Context, t *targetPlan) error {
	iqn := t.step.GetSubject()
	if t.step.GetAction() == create {
		if _, err := r.o.Catalog.Targets.Create(ctx, iqn, ""); err != nil {
			return rejected(err, t.step)
		}
	}
	for _, i := range t.initiators {
		_, err := r.o.Catalog.Targets.Allow(ctx, iqn, i.grant(), asRecovered)
		if err = rejected(err, t.access); err != nil {
			return err
		}
	}
	return nil
}

// restore starts to restore volumes of one backup.
func (r *Recoverer) restore(ctx context.Context, group []*volumePlan, asked *metav1.RecoverClusterRequest) error {
	slices.SortFunc(group, func(a, b *volumePlan) int { return strings.Compare(a.step.GetSubject(), b.step.GetSubject()) })
	q := restores.Request{Pool: asked.GetPool(), KeepIdentity: true, Latest: asked.GetAsOfUnixMs() == 0, AsOfUnixMs: asked.GetAsOfUnixMs()}
	q.ZeroLost = asked.GetZeroLost()
	var steps []*metav1.RecoveryStep
	for _, v := range group {
		q.Backups, q.Names = append(q.Backups, v.backup), append(q.Names, v.step.GetSubject())
		steps = append(append(steps, v.step), v.dependent...)
	}
	if _, err := r.o.Restores.Restore(ctx, q); err != nil {
		return rejected(err, steps...)
	}

	w := r.o.Catalog.Writer()
	for _, v := range group {
		w.RLock()
		if created, err := r.o.Catalog.Inbound.Named(v.step.GetSubject()); err == nil && backups.Family(created) == v.backup.GetRef().GetFamily() {
			v.id = created.ID
		}
		w.RUnlock()
		if err := r.remember(context.WithoutCancel(ctx), v); err != nil { // a volume that is restored gets its LUNs, even if the caller is gone
			return err
		}
	}
	return nil
}

// remember stores what a volume lacks.
func (r *Recoverer) remember(ctx context.Context, v *volumePlan) error {
	lacksNothing := len(v.luns)+len(v.labels) == 0 && v.limit == (qos.Limit{})
	if v.id == 0 || lacksNothing {
		return nil
	}
	return r.put(ctx, &pending{Volumes: []layout.VolumeID{v.id}, LUNs: v.luns, Limit: v.limit, Labels: v.labels})
}
