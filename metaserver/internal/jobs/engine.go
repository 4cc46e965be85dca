package jobs

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// Tables of the store.
const (
	repositoryTable = "repository"
	jobTable        = "job"
	stepTable       = "jobstep"
	endedTable      = "jobended"
	workerTable     = "worker"
	ownershipTable  = "ownership"
)

// Options configure an Engine.
type Options struct {
	Store *metastore.Store
	// Writer is the catalog's, so that a job starts and ends in the same transaction as a change of a volume.
	Writer *metastore.Writer
	Log    *zap.Logger
	// Sealer encrypts the secrets of repositories. Without it no repository can be added.
	Sealer *seal.Sealer
	// Cluster is the id of the cluster, as in BackupRef.
	Cluster string
	// Term is higher than the number of any earlier term. It is the upper half of claim ids.
	Term uint64
	// Era changes with each metadata restore, and is 0 before the first.
	Era uint64
	// Hardware returns the sorted ids of the machines of the running metaservers. If it is nil, repositories get no owner records.
	Hardware func() []string
	// Ready reports whether the metadata is known to be current. No job proceeds before that. It may be nil.
	Ready func() bool
	// Removed reports whether a machine has left the cluster, so that its worker is forgotten. It may be nil.
	Removed func(machine string) bool
	// Witness reports whether a machine is a witness, whose worker gets only the work that no other one can do. It may be nil.
	Witness func(machine string) bool
	// Installed reports whether supervisors run the cluster, whose repositories then do not belong on a system disk. It may be nil.
	Installed func() bool
	// Now returns the current time. The default is time.Now.
	Now func() time.Time
}

// ids are the next job id and the last backup id.
type ids struct {
	Job    uint64 `json:"job"`
	Backup string `json:"backup,omitempty"`
}

// Engine runs the jobs of one term. All methods may be called with the Writer's turn or lock held, except those with a
// context. Those with a Tx need the turn.
type Engine struct {
	Repositories *Repositories
	Workers      *Workers

	o     Options
	level level.Level
	began time.Time
	kinds map[string]*Kind
	ids   *metastore.IDs[ids]
	// kick wakes Run.
	kick chan struct{}
	// staged has the records that a transaction has changed so far; nil stands for a closed job. The turn guards it.
	staged struct {
		x    *metastore.Tx
		jobs map[uint64]*Job
	}

	// mu is taken after the Writer's lock. It also guards Repositories and Workers.
	mu struct {
		sync.Mutex
		// ready is set once Options.Ready has returned true.
		ready bool
		// jobs is sorted by id, and ended by the time of closing.
		jobs  []*state
		ended []*summary
		// holders maps each key to the job that may use it. It is nil if it has to be computed again.
		holders   map[wantedKey]uint64
		claims    map[uint64]*claim
		lastClaim uint64
		// slices counts the slices that were assigned.
		slices    uint64
		questions []*question
		// preparing and ending count the calls of Kind.Prepare and Kind.End in progress, and renewing the jobs in a renewal.
		preparing, ending, renewing int
		// work is closed and replaced when there may be new work.
		work chan struct{}
		// observedID is the highest id from ObserveBackupID.
		observedID string
	}
}

// Open loads the repositories, workers and jobs.
func Open(ctx context.Context, o Options) (*Engine, error) {
	if o.Now == nil {
		o.Now = time.Now
	}
	o.Log = cmp.Or(o.Log, zap.NewNop())
	e := &Engine{o: o, level: o.Store.Level(), began: o.Now(), kinds: map[string]*Kind{}, kick: make(chan struct{}, 1)}
	e.Repositories = &Repositories{e: e, all: map[string]*repository{}}
	e.Workers = &Workers{e: e, all: map[string]*worker{}}
	e.mu.claims = map[uint64]*claim{}
	e.mu.lastClaim = o.Term << 32
	e.mu.work = make(chan struct{})
	var err error
	if e.ids, err = metastore.LoadIDs(ctx, o.Store, "jobs", ids{Job: 1}); err != nil {
		return nil, err
	}
	for _, load := range []func(context.Context) error{e.Repositories.load, e.Repositories.loadOwners, e.Workers.load, e.loadJobs, e.loadSteps, e.loadEnded} {
		if err := load(ctx); err != nil {
			return nil, err
		}
	}
	return e, nil
}

// Register adds a kind of job. It must be called before the Engine is shared.
func (e *Engine) Register(k Kind) {
	k.Patience = cmp.Or(k.Patience, defaultPatience)
	e.kinds[k.Name] = &k
}

// Cluster returns the id of this cluster, as in BackupRef.
func (e *Engine) Cluster() string { return e.o.Cluster }

// update makes a change that concerns neither the audit log nor the gateways.
func (e *Engine) update(ctx context.Context, f func(*metastore.Tx) error) error {
	return e.o.Writer.Update(metastore.Bookkeeping(ctx), func(x *metastore.Tx) error {
		x.Quiet = true
		return f(x)
	})
}

// apply runs f under the lock after x is stored, and then wakes everything that waits for a change.
func (e *Engine) apply(x *metastore.Tx, f func()) {
	x.Apply(func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		f()
		e.wakeLocked()
	})
}

// wakeLocked wakes Run and the workers that wait for work.
func (e *Engine) wakeLocked() {
	close(e.mu.work)
	e.mu.work = make(chan struct{})
	wait.Signal(e.kick)
}

func key(id uint64) string { return fmt.Sprintf("%016x", id) }

// sorted returns the values of a map in the order of their keys.
func sorted[V any](m map[string]V) []V {
	out := make([]V, 0, len(m))
	for _, k := range slices.Sorted(maps.Keys(m)) {
		out = append(out, m[k])
	}
	return out
}
