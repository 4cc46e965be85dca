package backups

import (
	"cmp"
	"context"
	"encoding/hex"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Tables of the store.
const (
	backupTable  = "backup"
	familyTable  = "backupfamily"
	scanTable    = "backupscan"
	originTable  = "backuporigin"
	salvageTable = "backupsalvage"
	damageTable  = "backupdamage"
	scrubTable   = "backupscrub"
	// removedMarksTable has the id of a repository as its key.
	removedMarksTable = "backupmarks"
)

// The kinds of jobs.
const (
	kindBackup = "backup"
	kindVerify = "verify"
	kindScrub  = "scrub"
	kindPrune  = "prune"
)

const (
	// backupsMax limits the volume backups of the cluster, in all repositories.
	backupsMax = 100_000
	// changesMax is the number of records that a transaction of this package changes at most, apart from a job's.
	changesMax = 80
	// workEvery is the interval of the background work, and tidyEvery that of retention and other slow work.
	workEvery = time.Second
	tidyEvery = time.Minute
)

// Options configure Backups.
type Options struct {
	Store   *metastore.Store
	Catalog *catalog.Catalog
	Jobs    *jobs.Engine
	Log     *zap.Logger
	// Record adds an event to the history.
	Record func(events.Event)
	// Standbys lists the standbys. It is called without the lock, and may be nil.
	Standbys func() []*metav1.Standby
	// Era changes with each metadata restore.
	Era uint64
	// Now returns the current time. The default is time.Now.
	Now func() time.Time
}

// Backups holds the backups of one term. It is safe for concurrent use.
type Backups struct {
	o       Options
	w       *metastore.Writer
	cluster string
	kick    chan struct{}
	scans   scans
	watch   watch
	numbers *metastore.IDs[numbers]
	// The Writer's lock guards defaults, and settings, which has those of the deleted volumes by family.
	defaults defaults
	settings map[string]*Settings

	mu struct {
		*sync.RWMutex                  // the Writer's
		lists         map[string]*list // by repository
		origins       map[layout.VolumeID]*origin
		salvages      map[string]salvages     // by family
		removedMarks  map[string]removedMarks // by the id of the repository
		// reads has the snapshots that backup jobs read, with the ids of these jobs.
		reads map[layout.Base][]uint64
		// starting counts the attempts of each call that may have taken a snapshot but have not started a job.
		starting map[string]*attempts
	}
}

// list holds the records of one repository.
type list struct {
	repository string
	backups    map[string]*backup // by id
	// chains has the listed backups of each family, sorted by id.
	chains   map[string][]*backup
	families map[string]family
	// deleted and damaged hold the ids of the deleted backups, and of those with damage.
	deleted, damaged map[string]bool
	// suspects has the families with damage, and pass the position of the regular scrub.
	suspects map[string]suspicion
	pass     pass
	// listed counts the members of the listed backups.
	listed int
	// bytes is the sum of what the backups have uploaded, and of the families' Leftover.
	bytes   uint64
	scanned *scanRecord
	// changed holds the ids of the backups that have changed during the current scan. It is nil between scans.
	changed map[string]bool
	// prunes has the families that wait for a prune for other reasons than a deletion, or whose last prune failed.
	prunes map[string]pruneRetry
	// pruneWarned is the time of the last event about damage that a prune has found.
	pruneWarned time.Time
}

// Open loads the records, and registers the jobs and hooks of the package.
func Open(ctx context.Context, o Options) (*Backups, error) {
	if o.Now == nil {
		o.Now = time.Now
	}
	b := &Backups{o: o, w: o.Catalog.Writer(), cluster: o.Jobs.Cluster(), kick: make(chan struct{}, 1)}
	b.mu.RWMutex = &b.w.RWMutex
	b.mu.lists = map[string]*list{}
	b.mu.origins = map[layout.VolumeID]*origin{}
	b.mu.reads = map[layout.Base][]uint64{}
	b.mu.starting = map[string]*attempts{}
	b.mu.salvages = map[string]salvages{}
	b.mu.removedMarks = map[string]removedMarks{}
	b.scans.last = map[string]*scan{}
	b.scans.changed = map[string]time.Time{}
	b.watch.probed = map[string]time.Time{}
	b.watch.totals = map[string]JobTotal{}
	b.countJobs()
	var err error
	if b.numbers, err = metastore.LoadIDs(ctx, o.Store, "backups", numbers{}); err != nil {
		return nil, err
	}
	err = cmp.Or(
		metastore.LoadAll(ctx, o.Store, backupTable, func(_ string, r *backup) error {
			b.listLocked(r.Repository).set(r.ID, r)
			return nil
		}),
		metastore.LoadAll(ctx, o.Store, familyTable, func(_ string, f *family) error {
			b.listLocked(f.Repository).setFamily(f.Family, f)
			return nil
		}),
		metastore.LoadAll(ctx, o.Store, scanTable, func(repository string, s *scanRecord) error {
			b.listLocked(repository).scanned = s
			return nil
		}),
		metastore.LoadAll(ctx, o.Store, originTable, func(_ string, r *origin) error {
			b.mu.origins[r.Volume] = r
			return nil
		}),
		metastore.LoadAll(ctx, o.Store, salvageTable, func(family string, s *salvages) error {
			b.mu.salvages[family] = *s
			return nil
		}),
		b.loadScrubs(ctx),
		b.loadDefaults(ctx),
		b.loadSettings(ctx),
		b.loadReads(),
	)
	o.Jobs.Register(jobs.Kind{
		Name: kindBackup, Steps: jobs.SlicedAndFinished, Writes: true, Prepare: b.prepareBackup, Spec: b.backupSpec, End: b.endBackup, KeepsSlices: true,
	})
	o.Jobs.Register(jobs.Kind{Name: kindVerify, Steps: jobs.Sliced, Spec: b.verifySpec, End: b.endVerify})
	o.Jobs.Register(jobs.Kind{Name: kindScrub, Steps: jobs.Sliced, Spec: b.scrubSpec, End: b.endScrub})
	o.Jobs.Repositories.Hook(jobs.RepositoryHooks{Remove: b.forgetScrubs, Describe: b.describeScrub})
	o.Jobs.Register(jobs.Kind{Name: kindPrune, Steps: jobs.Single, Writes: true, Spec: b.pruneSpec, End: b.endPrune, Patience: prunePatience, Yields: true})
	o.Jobs.Repositories.Hook(jobs.RepositoryHooks{Changed: b.repositoryChanged, Remove: b.removeRepository, Describe: b.describeRepository, Listed: b.restorable})
	o.Catalog.Snapshots.Holds.Guard(b.protect)
	return b, err
}

// Run does the background work until ctx is done. It returns after all its goroutines have exited.
func (b *Backups) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() { b.wakeWhenServed(ctx) })
	var tidied time.Time
	step := func(ctx context.Context) error {
		b.countJobs()
		b.startScans(ctx, &wg)
		b.startProbes(ctx, &wg)
		b.o.Jobs.Workers.CheckDirectories(ctx, &wg)
		if err := b.work(ctx); err != nil {
			return err
		}
		now := b.o.Now()
		if now.Sub(tidied).Abs() < tidyEvery {
			return nil
		}
		tidied = now
		return cmp.Or(b.retain(ctx), b.continuePasses(ctx), b.tidySuspects(ctx), b.forgetUnused(ctx), b.forgetSettings(ctx))
	}
	return metastore.Loop{
		Every: workEvery, Wake: b.kick, StepFirst: true, Step: step,
		Log: b.o.Log, Failure: "cannot start scheduled backups or delete old ones, retrying",
	}.Run(ctx)
}

// wakeWhenServed wakes Run whenever a schedule with backups has taken its snapshot, until ctx is done.
func (b *Backups) wakeWhenServed(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-b.o.Catalog.Snapshots.Schedules.Served():
			b.wake()
		}
	}
}

// work starts the jobs that are due. Prunes come last, so that they do not delay a backup.
func (b *Backups) work(ctx context.Context) error {
	return cmp.Or(b.startScheduled(ctx), b.handleDamage(ctx), b.startPrunes(ctx), b.expireAttempts(ctx), b.o.Catalog.Snapshots.DeleteUnused(ctx))
}

func (b *Backups) wake() { wait.Signal(b.kick) }

// update makes a change of which gateways need not be notified.
func (b *Backups) update(ctx context.Context, f func(*metastore.Tx) error) error {
	return b.w.Update(ctx, func(x *metastore.Tx) error {
		x.Quiet = true
		return f(x)
	})
}

// listLocked returns the list of a repository, and creates it if necessary. The caller holds the lock for writing, and
// the turn.
func (b *Backups) listLocked(repository string) *list {
	if b.mu.lists[repository] == nil {
		b.mu.lists[repository] = &list{
			repository: repository, backups: map[string]*backup{}, chains: map[string][]*backup{}, families: map[string]family{},
			deleted: map[string]bool{}, damaged: map[string]bool{}, prunes: map[string]pruneRetry{},
			suspects: map[string]suspicion{},
		}
	}
	return b.mu.lists[repository]
}

// list returns the list of a repository for reading. The caller holds the turn or the lock.
func (b *Backups) list(repository string) *list {
	if l := b.mu.lists[repository]; l != nil {
		return l
	}
	return &list{repository: repository}
}

// put adds a backup to x, or its removal if it has no members.
func (b *Backups) put(x *metastore.Tx, r *backup) {
	if len(r.Members) == 0 {
		x.Delete(backupTable, r.key())
		x.Apply(func() { b.listLocked(r.Repository).set(r.ID, nil) })
		return
	}
	x.Put(backupTable, r.key(), r)
	x.Apply(func() { b.listLocked(r.Repository).set(r.ID, r) })
}

// putFamily adds the record of a family to x.
func (b *Backups) putFamily(x *metastore.Tx, f family) {
	if old, ok := b.list(f.Repository).families[f.Family]; ok && old == f {
		return
	}
	x.Put(familyTable, f.key(), f)
	x.Apply(func() { b.listLocked(f.Repository).setFamily(f.Family, &f) })
}

// setFamily replaces a family in memory. f is nil to remove it.
func (l *list) setFamily(name string, f *family) {
	l.bytes -= l.families[name].Leftover
	delete(l.families, name)
	if f != nil {
		l.bytes += f.Leftover
		l.families[name] = *f
	}
}

// set replaces a backup in memory. r is nil to remove it.
func (l *list) set(id string, r *backup) {
	l.bytes += r.uploaded() - l.backups[id].uploaded()
	if old := l.backups[id]; old != nil && old.State == listed {
		l.listed -= len(old.Members)
		for i := range old.Members {
			f := old.Members[i].Family
			l.chains[f] = slices.DeleteFunc(l.chains[f], func(o *backup) bool { return o == old })
			if len(l.chains[f]) == 0 {
				delete(l.chains, f)
			}
		}
	}
	delete(l.backups, id)
	delete(l.deleted, id)
	delete(l.damaged, id)
	if l.changed != nil {
		l.changed[id] = true
	}
	if r == nil {
		return
	}
	if r.damaged() {
		l.damaged[id] = true
	}
	l.backups[id] = r
	switch r.State {
	case deleted:
		l.deleted[id] = true
	case listed:
		l.listed += len(r.Members)
		for i := range r.Members {
			f := r.Members[i].Family
			at, _ := slices.BinarySearchFunc(l.chains[f], id, func(o *backup, id string) int { return cmp.Compare(o.ID, id) })
			l.chains[f] = slices.Insert(l.chains[f], at, r)
		}
	case incomplete:
	}
}

// family returns the record of a family, which need not be stored.
func (l *list) family(name string) family {
	f := l.families[name]
	f.Repository = l.repository
	f.Family = name
	return f
}

// newest returns the newest listed backup of a family, or nil.
func (l *list) newest(family string) *backup {
	if chain := l.chains[family]; len(chain) > 0 {
		return chain[len(chain)-1]
	}
	return nil
}

// Family returns the family of a volume's backups.
func Family(v *catalog.VolumeRecord) string { return hex.EncodeToString(v.NAA[:]) }

// forgetUnused removes some records of families, origins and salvages that nothing refers to any longer.
func (b *Backups) forgetUnused(ctx context.Context) error {
	return b.update(ctx, func(x *metastore.Tx) error {
		b.defaults.choices.forget(func(id layout.VolumeID) bool { return b.o.Catalog.Volumes.Record(id) == nil })
		for id := range b.mu.origins {
			if b.o.Catalog.Volumes.Record(id) == nil && x.Len() < changesMax {
				x.Delete(originTable, originKey(id))
				x.Apply(func() { delete(b.mu.origins, id) })
			}
		}
		if len(b.mu.lists) == 0 {
			return nil
		}
		local := map[string]bool{}
		for v := range b.o.Catalog.Volumes.Each() {
			local[Family(v)] = true
		}
		for _, l := range b.mu.lists {
			for name, f := range l.families {
				if !local[name] && len(l.chains[name]) == 0 && !f.hasGarbage() && x.Len() < changesMax {
					x.Delete(familyTable, f.key())
					x.Apply(func() { l.setFamily(name, nil) })
				}
			}
		}
		b.forgetSalvages(x, local)
		return nil
	})
}
