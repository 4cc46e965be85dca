package restores

import (
	"context"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

const (
	// groupMax is the maximum number of volumes in a restore or a standby. It is that of a snapshot.
	groupMax = 64
	// volumesAtOnce is the number of volumes whose copysets are contacted at a time.
	volumesAtOnce = 8
	// patience is how long a job may make no progress. A full disk or an unreachable repository is no reason to give up.
	patience = 365 * 24 * time.Hour
	// stepEvery is the interval at which standbys are checked for work.
	stepEvery = time.Second
	// pollEveryDefault is the default of Options.PollEvery.
	pollEveryDefault = 3 * time.Second
)

// The kinds of jobs.
const (
	kindRestore = "restore"
	kindStandby = "standby"
)

// Options configure a Manager.
type Options struct {
	Store   *metastore.Store
	Catalog *catalog.Catalog
	Jobs    *jobs.Engine
	Backups *backups.Backups
	Record  func(events.Event)
	Log     *zap.Logger
	// Differ compares the versions of a volume.
	Differ snapshots.Differ
	// PollEvery is the shortest interval between two polls of a repository. The default is 3 s.
	PollEvery time.Duration
}

// Manager runs the restores and standbys of one term. It is safe for concurrent use.
type Manager struct {
	o       Options
	w       *metastore.Writer
	volumes *catalog.Inbound
	kick    chan struct{}

	// records is guarded by the Writer's lock, and changes only with its turn.
	records struct {
		standbys map[uint64]*standby
		// news is closed and replaced when a standby changes.
		news chan struct{}
	}
	// mu is taken after the Writer's lock.
	mu struct {
		sync.Mutex
		status map[uint64]*status
		// running has the tasks that Run has started. polled is when the last poll of each source ended. It has no
		// entry for a source that is to be polled immediately.
		running map[any]bool
		polled  map[source]time.Time
	}
}

// Open loads the standbys, and registers the kinds of jobs.
func Open(ctx context.Context, o Options) (*Manager, error) {
	if o.PollEvery <= 0 {
		o.PollEvery = pollEveryDefault
	}
	m := &Manager{o: o, w: o.Catalog.Writer(), volumes: o.Catalog.Inbound, kick: make(chan struct{}, 1)}
	m.records.standbys = map[uint64]*standby{}
	m.records.news = make(chan struct{})
	m.mu.status = map[uint64]*status{}
	m.mu.running = map[any]bool{}
	m.mu.polled = map[source]time.Time{}
	o.Jobs.Register(jobs.Kind{
		Name: kindRestore, Steps: jobs.Sliced, Prepare: m.prepareRestore, Spec: m.spec, End: m.endRestore, Patience: patience, Restart: restartRestore,
	})
	o.Jobs.Register(jobs.Kind{Name: kindStandby, Steps: jobs.Sliced, Prepare: m.prepareApply, Spec: m.spec, End: m.endStandbyJob, Patience: patience})
	o.Jobs.Repositories.Hook(jobs.RepositoryHooks{Remove: m.checkUnfollowed})
	o.Catalog.Snapshots.Holds.Guard(m.protection)
	o.Catalog.Snapshots.Holds.Guard(m.restoreProtection)
	m.volumes.Deleting = m.deleting
	return m, metastore.LoadAll(ctx, o.Store, standbyTable, func(_ string, s *standby) error {
		m.records.standbys[s.ID] = s
		return nil
	})
}

// Run polls the repositories and advances the standbys until ctx is done. It returns after all its goroutines have exited.
func (m *Manager) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	step := func(ctx context.Context) error {
		for key, task := range m.due() {
			wg.Go(func() {
				task(ctx)
				m.mu.Lock()
				defer m.mu.Unlock()
				delete(m.mu.running, key)
			})
		}
		return nil
	}
	return metastore.Loop{Every: min(stepEvery, m.o.PollEvery), Wake: m.kick, StepFirst: true, Step: step}.Run(ctx)
}

// due returns the tasks to start, and marks them as running: one for each standby that has a step to take, and one for
// each source to poll. They are separate, so that a promotion never waits for a repository.
func (m *Manager) due() map[any]func(context.Context) {
	m.w.RLock()
	defer m.w.RUnlock()

	tasks := map[any]func(context.Context){}
	families := map[source]int{}
	for id, s := range m.records.standbys {
		families[s.source] += len(s.Members)
		if m.nextStep(s) != nil {
			tasks[id] = func(ctx context.Context) { m.advance(ctx, id) }
		}
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	for from, n := range families {
		interval := max(m.o.PollEvery, time.Duration(n)*pollPerFamily)
		if !m.mu.running[from] && time.Since(m.mu.polled[from]) >= interval {
			m.mu.polled[from] = time.Now()
			tasks[from] = func(ctx context.Context) { m.poll(ctx, from) }
		}
	}

	for key := range tasks {
		if m.mu.running[key] {
			delete(tasks, key)
		}
		m.mu.running[key] = true
	}
	return tasks
}

func (m *Manager) wake() { wait.Signal(m.kick) }

// update makes a change of which gateways need not be notified.
func (m *Manager) update(ctx context.Context, f func(*metastore.Tx) error) error {
	return m.w.Update(ctx, func(x *metastore.Tx) error {
		x.Quiet = true
		return f(x)
	})
}

// read calls f with the Writer's lock.
func (m *Manager) read(f func() error) error {
	m.w.RLock()
	defer m.w.RUnlock()
	return f()
}

// event records an event about some volumes.
func (m *Manager) event(action, subject, format string, args ...any) {
	m.o.Record(events.Event{Kind: events.Backup, Action: action, Subject: subject, Text: fmt.Sprintf(format, args...)})
}

// deleting cancels the restore of a volume that a call deletes. It refuses the deletion of a standby's volume.
func (m *Manager) deleting(x *metastore.Tx, v *catalog.VolumeRecord) error {
	if s := m.records.standbys[v.Clone.Inbound.Owner]; s != nil {
		return apierr.New(apierr.Precondition, "volume %q is a standby volume: delete its standby instead (ashlar standby delete %s)", v.Name, m.label(s))
	}
	for _, j := range m.o.Jobs.Jobs() {
		for _, p := range j.Parts {
			if j.Kind == kindRestore && p.VolumeID == v.ID {
				m.o.Jobs.Cancel(x, j.ID)
			}
		}
	}
	return nil
}
