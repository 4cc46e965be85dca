package fills

import (
	"context"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// stepEvery is the interval at which the fills are checked, and reportWait how long a report waits for a change.
	stepEvery  = time.Second
	reportWait = time.Second
	// fillsMax bounds the fills of a cluster, because every worker has all of them.
	fillsMax = 1000
	// exportedMax bounds the workers that gateways ask for one fill.
	exportedMax = 8
)

// Options configure a Manager.
type Options struct {
	Catalog  *catalog.Catalog
	Jobs     *jobs.Engine
	Identity *trust.Identity
	// Sealer encrypts the logins at other SANs. If it is nil, they are refused.
	Sealer *seal.Sealer
	Level  level.Level
	// Term is the number of the term.
	Term   uint64
	Record func(events.Event)
	Log    *zap.Logger
}

// Manager runs the fills of one term. It is safe for concurrent use.
type Manager struct {
	o Options
	w *metastore.Writer
	// mu is never held together with another lock.
	mu struct {
		sync.Mutex
		fills map[layout.VolumeID]*fill
		// reporters has the workers that ask for fills, by name.
		reporters map[string]reporter
		// specs are the fills as the workers with their passes get them, and owners has the names of those workers.
		specs  []*metav1.FillSpec
		owners []string
		// version identifies specs and owners. news is closed and replaced when it changes.
		version  uint64
		news     chan struct{}
		lastPass uint64
	}
}

// reporter is the process of a worker that has last asked for fills.
type reporter struct {
	run   uint64
	heard time.Time
}

// Open returns a Manager that serves the stored fills to workers. Passes begin with Run.
func Open(o Options) *Manager {
	m := &Manager{o: o, w: o.Catalog.Writer()}
	m.mu.fills = map[layout.VolumeID]*fill{}
	m.mu.reporters = map[string]reporter{}
	m.mu.version = o.Term<<32 + 1
	m.mu.lastPass = o.Term << 32
	m.mu.news = make(chan struct{})
	o.Jobs.Repositories.Hook(jobs.RepositoryHooks{Remove: m.checkUnneeded})
	m.publish(false)
	return m
}

// Run assigns passes and stores their results until ctx is done.
func (m *Manager) Run(ctx context.Context) error {
	step := func(ctx context.Context) error { return m.store(ctx, m.publish(true)) }
	return metastore.Loop{
		Every: stepEvery, Wake: m.o.Catalog.Fills.Changed(), StepFirst: true, Step: step,
		Log: m.o.Log, Failure: "cannot store the progress of fills, retrying",
	}.Run(ctx)
}

// CheckStart returns an error if no further fill can start now. The caller holds the turn or the lock.
func (m *Manager) CheckStart() error {
	if err := m.CheckLevel(); err != nil {
		return err
	}
	if n := len(m.o.Catalog.Fills.All()); n >= fillsMax {
		return apierr.New(apierr.Exhausted, "%d volumes are being filled, which is the limit: wait for some of them (ashlar cluster tasks)", n)
	}
	if len(m.o.Jobs.Workers.Addresses()) == 0 {
		return errNoWorker
	}
	return nil
}

var errNoWorker = apierr.New(apierr.Precondition, "no worker is up and listening, and hosts could not read the volume without one: "+
	"see ashlar worker list")

// CheckLevel returns an error if some daemons may not know fills.
func (m *Manager) CheckLevel() error {
	if m.o.Level < level.Fills {
		return apierr.New(apierr.Precondition, "this is possible only after the upgrade: first run ashlar cluster upgrade finish")
	}
	return nil
}

// publish brings the fills in memory in line with the records, and passes them to workers and gateways. If running is set, it
// also assigns passes, and returns what their reports change in the records.
func (m *Manager) publish(running bool) (changes []change) {
	sources := m.sources()
	workers := m.o.Jobs.Workers.Listeners()
	now := time.Now()

	m.mu.Lock()
	fills := map[layout.VolumeID]*fill{}
	for _, s := range sources {
		f := m.mu.fills[s.v.ID]
		if o := &s.v.Clone.Origin; f == nil || f.number != o.Number || f.round != o.Fill.Round {
			f = &fill{number: o.Number, round: o.Fill.Round, stored: now}
		}
		fills[s.v.ID] = f
	}
	m.mu.fills = fills

	var specs []*metav1.FillSpec
	var owners []string
	status := map[layout.VolumeID]*catalog.FillStatus{}
	for _, s := range sources {
		f := fills[s.v.ID]
		if running {
			m.assignLocked(f, s, workers, now)
			if c, due := f.change(s.v, now); due {
				changes = append(changes, c)
			}
		}
		status[s.v.ID] = f.status(s, workers, now)
		if s.spec != nil {
			s.spec.Pass, s.spec.From = f.pass.id, f.pass.from
			specs, owners = append(specs, s.spec), append(owners, f.pass.worker)
		}
	}
	if !slices.Equal(owners, m.mu.owners) || !slices.EqualFunc(specs, m.mu.specs, func(a, b *metav1.FillSpec) bool { return proto.Equal(a, b) }) {
		m.mu.specs, m.mu.owners = specs, owners
		m.mu.version++
		close(m.mu.news)
		m.mu.news = make(chan struct{})
	}
	m.mu.Unlock()

	m.o.Catalog.Fills.SetStatus(status)
	return changes
}

// addresses returns where gateways fetch the blocks of a volume: first at the worker with the pass, then at the others that are up.
func addresses(workers []jobs.Listener, owner string, id layout.VolumeID) (out []string) {
	if len(workers) == 0 {
		return nil
	}
	rank := func(w jobs.Listener) int {
		switch {
		case !w.Up:
			return 3
		case w.Name == owner:
			return 0
		case w.OnWitness:
			return 2
		}
		return 1
	}
	first := uint64(id) % uint64(len(workers))
	ordered := slices.Concat(workers[first:], workers[:first])
	slices.SortStableFunc(ordered, func(a, b jobs.Listener) int { return rank(a) - rank(b) })
	for _, w := range ordered[:min(len(ordered), exportedMax)] {
		out = append(out, w.Address)
	}
	return out
}

// Report takes the progress of a worker's passes, and returns the fills once they differ from those that it knows, or after
// reportWait. machine is the name in its certificate, or empty.
func (m *Manager) Report(ctx context.Context, r *metav1.ReportFillsRequest, machine string) (*metav1.ReportFillsReply, error) {
	if err := m.o.Jobs.Workers.Admit(r.GetWorker(), machine); err != nil {
		return nil, err
	}
	name := r.GetWorker().GetName()
	now := time.Now()

	m.mu.Lock()
	m.mu.reporters[name] = reporter{r.GetWorker().GetRun(), now}
	reports := map[uint64]*metav1.FillProgress{}
	for _, p := range r.GetPasses() {
		reports[p.GetPass()] = p
	}
	urgent := false
	for _, f := range m.mu.fills {
		if p := reports[f.pass.id]; p != nil && f.pass.worker == name {
			urgent = f.take(p, now) || urgent
		}
	}
	version, news := m.mu.version, m.mu.news
	m.mu.Unlock()
	if urgent {
		m.o.Catalog.Fills.Wake()
	}

	if version == r.GetKnown() {
		select {
		case <-news:
		case <-time.After(reportWait):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return m.reply(name, r.GetKnown()), nil
}

// reply returns the fills for a worker.
func (m *Manager) reply(worker string, known uint64) *metav1.ReportFillsReply {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := &metav1.ReportFillsReply{Version: m.mu.version}
	if known == m.mu.version {
		return out
	}
	for i, spec := range m.mu.specs {
		if m.mu.owners[i] != worker {
			spec = proto.CloneOf(spec)
			spec.Pass, spec.From = 0, 0
		}
		out.Fills = append(out.Fills, spec)
	}
	return out
}
