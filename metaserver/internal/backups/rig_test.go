package backups

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs/jobstest"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	ownCluster, otherCluster = "aaaa", "bbbb"
	repo, repoID             = "offsite", "id of /offsite"
)

// rig is a metaserver with the volumes db and log, one repository, and a scripted worker. The tests block or fail
// exact steps of a job, which a real worker cannot be made to do.
type rig struct {
	*Backups
	t    *testing.T
	ctx  context.Context
	etcd *clientv3.Client
	cat  *catalog.Catalog
	e    *jobs.Engine
	// The clock starts at a fixed time, runs like the real one, and is ahead by skew.
	began      time.Time
	skew       atomic.Int64
	terms, era uint64
	stop       func()

	bucket jobstest.Repositories
	seen   struct {
		sync.Mutex
		work   []*metav1.Assignment
		events []events.Event
		hook   jobstest.Handler
	}
	// jobsDelay is how long a new term waits before it prepares and ends jobs.
	jobsDelay time.Duration
}

// copysets is a cluster with one copyset that accepts everything. The nil interfaces have the methods that are not used.
type copysets struct {
	catalog.Space
	snapshots.CloneCopysets
}

func (copysets) Candidates(string) ([]placement.Candidate, bool) {
	return []placement.Candidate{{ID: 1, Free: 1, Live: true}}, true
}
func (copysets) Overcommit(string) (float64, uint64)                          { return 0, 0 }
func (copysets) LastVolume() layout.VolumeID                                  { return 0 }
func (copysets) FullDisk([]layout.CopysetID) layout.ChunkserverID             { return 0 }
func (copysets) Holding(layout.VolumeID) []layout.CopysetID                   { return nil }
func (copysets) Held(layout.VolumeID, []layout.CopysetID) placement.DiskBytes { return nil }
func (copysets) Step(context.Context, layout.CopysetID, cut.Step, uint64, []layout.VolumeID) error {
	return nil
}

func newRig(t *testing.T) *rig {
	r := &rig{t: t, ctx: t.Context(), began: time.Now()}
	r.etcd = testetcd.New(t, "10.0.0.250:2379").Client()
	t.Cleanup(func() { r.stop() })
	r.open(false)
	r.addRepository()
	r.volume("db")
	r.volume("log")
	return r
}

func must[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func (r *rig) must(err error) { r.t.Helper(); must(0, err)(r.t) }

func (r *rig) now() time.Time {
	return time.Date(2026, 12, 1, 12, 1, 0, 0, time.UTC).Add(time.Since(r.began) + time.Duration(r.skew.Load()))
}

// pass advances the clock. Running claims may expire, and are then assigned again.
func (r *rig) pass(d time.Duration) {
	r.skew.Add(int64(d))
	r.o.Store.Uptime.AtLeast(r.o.Store.Uptime.Now() + d)
	r.await("the worker", func() bool { return slices.ContainsFunc(r.e.Workers.List(), (*metav1.Worker).GetUp) })
	r.wake()
}

// open starts a term. restored makes it the first one after a metadata restore.
func (r *rig) open(restored bool) {
	t := r.t
	log := zap.NewNop()
	ctx, cancel := context.WithCancel(r.ctx)
	r.terms++
	if restored {
		r.era++
	}
	key := fmt.Sprint("/election/", t.Name(), "/", r.terms)
	store := must(metastore.Open(ctx, metastore.Options{
		Etcd: etcdclient.Of(r.etcd), Prefix: "/" + t.Name(), ElectionKey: key, Revision: must(r.etcd.Put(ctx, key, ""))(t).Header.Revision,
		Valid: func() bool { return true },
	}))(t)
	if r.Backups != nil && !restored {
		store.Uptime.AtLeast(r.o.Store.Uptime.Now()) // a metaserver stores it every minute
	}
	r.cat = must(catalog.Open(ctx, catalog.Options{
		Store: store, Log: log, Space: copysets{}, Copysets: copysets{}, Now: r.now, TrashKeep: time.Hour, RaiseWait: time.Millisecond,
		Owners: func() []string { return []string{"db", "log"} },
	}))(t)
	r.e = must(jobs.Open(ctx, jobs.Options{
		Store: store, Writer: r.cat.Writer(), Sealer: must(seal.New(make([]byte, trust.SealKeySize)))(t), Cluster: ownCluster, Term: r.terms, Now: r.now,
	}))(t)
	r.Backups = must(Open(ctx, Options{Store: store, Catalog: r.cat, Jobs: r.e, Log: log, Era: r.era, Now: r.now, Record: func(e events.Event) {
		r.seen.Lock()
		defer r.seen.Unlock()
		r.seen.events = append(r.seen.events, e)
	}}))(t)
	if restored {
		r.must(r.cat.RecoverAfterRestore(ctx, r.era<<20))
		r.must(r.e.RecoverAfterRestore(ctx, r.era<<20))
	}
	delay := r.jobsDelay
	runJobs := func(ctx context.Context) error {
		time.Sleep(delay)
		return r.e.Run(ctx)
	}
	var wg sync.WaitGroup
	for _, run := range []func(context.Context) error{r.cat.Snapshots.Run, runJobs, r.Backups.Run} {
		wg.Go(func() { _ = run(ctx) }) // each returns the error of ctx
	}
	stopWorker := jobstest.Start(ctx, jobstest.Direct{Engine: r.e}, "w", r.do)
	r.stop = func() { cancel(); stopWorker(); wg.Wait() }
}

func (r *rig) failover() { r.stop(); r.open(false) }

// saveMetadata returns a function that restores the current metadata.
func (r *rig) saveMetadata() (restore func()) {
	prefix := "/" + r.t.Name() + "/"
	saved := must(r.etcd.Get(r.ctx, prefix, clientv3.WithPrefix()))(r.t)
	return func() {
		r.stop()
		must(r.etcd.Delete(r.ctx, prefix, clientv3.WithPrefix()))(r.t)
		for _, kv := range saved.Kvs {
			must(r.etcd.Put(r.ctx, string(kv.Key), string(kv.Value)))(r.t)
		}
		r.open(true)
	}
}

// do is the worker. A hook that returns neither a result nor a failure lets the step succeed.
func (r *rig) do(ctx context.Context, a *metav1.Assignment) (*metav1.WorkResult, *metav1.WorkFailure) {
	r.seen.Lock()
	hook := r.seen.hook
	r.seen.work = append(r.seen.work, a)
	r.seen.Unlock()
	if hook != nil {
		if result, failure := hook(ctx, a); result != nil || failure != nil || ctx.Err() != nil {
			return result, failure
		}
	}
	result, failure := r.bucket.Do(ctx, a)
	if a.GetSpec().GetBackup() != nil && len(result.GetBackups()) > 0 {
		result.Backups[0].FinishedUnixMs = r.now().UnixMilli()
	}
	return result, failure
}

func (r *rig) setHook(hook jobstest.Handler) {
	r.seen.Lock()
	defer r.seen.Unlock()
	r.seen.hook = hook
}

// failing makes the selected steps fail.
func (r *rig) failing(kind metav1.FailureKind, which func(*metav1.Assignment) bool) {
	r.setHook(func(_ context.Context, a *metav1.Assignment) (*metav1.WorkResult, *metav1.WorkFailure) {
		if which(a) {
			return nil, &metav1.WorkFailure{Kind: kind, Text: "injected"}
		}
		return nil, nil
	})
}

// blocking keeps the selected steps running until release is called. reached waits for the first of them.
func (r *rig) blocking(which func(*metav1.Assignment) bool) (reached, release func()) {
	var blocked atomic.Bool
	free := make(chan struct{})
	r.setHook(func(ctx context.Context, a *metav1.Assignment) (*metav1.WorkResult, *metav1.WorkFailure) {
		if which(a) {
			blocked.Store(true)
			select {
			case <-free:
			case <-ctx.Done():
			}
		}
		return nil, nil
	})
	return func() { r.t.Helper(); r.await("a blocked step", blocked.Load) }, func() { close(free) }
}

func isBackup(a *metav1.Assignment) bool { return a.GetSpec().GetBackup() != nil }
func isPrune(a *metav1.Assignment) bool  { return a.GetSpec().GetPrune() != nil }
func isSlice(a *metav1.Assignment) bool  { return a.GetStep() == metav1.WorkStep_WORK_STEP_SLICE }

// isFinishOf selects the writing of one volume's manifest.
func isFinishOf(volume string) func(*metav1.Assignment) bool {
	return func(a *metav1.Assignment) bool {
		return a.GetStep() == metav1.WorkStep_WORK_STEP_FINISH && a.GetSpec().GetBackup().GetBackup().GetVolume() == volume
	}
}

// assigned returns the selected assignments so far.
func (r *rig) assigned(which func(*metav1.Assignment) bool) []*metav1.Assignment {
	r.seen.Lock()
	defer r.seen.Unlock()
	return slices.DeleteFunc(slices.Clone(r.seen.work), func(a *metav1.Assignment) bool { return !which(a) })
}

// actions returns the actions of the events so far.
func (r *rig) actions() string {
	r.seen.Lock()
	defer r.seen.Unlock()
	var out []string
	for _, e := range r.seen.events {
		out = append(out, e.Action)
	}
	return strings.Join(out, " ")
}

func (r *rig) await(what string, done func() bool) {
	r.t.Helper()
	details := func() string { return fmt.Sprint("jobs: ", r.e.List(true)) }
	testenv.Poll{Details: details}.Eventually(r.t, what, done)
}

// settle waits until no job is left, and nothing is due that needs no time to pass.
func (r *rig) settle() {
	r.t.Helper()
	r.await("the end of all jobs", func() bool {
		idle := len(r.e.Jobs()) == 0
		r.must(r.work(r.ctx))
		return idle && len(r.e.Jobs()) == 0
	})
}

func (r *rig) addRepository() {
	must(r.e.Repositories.Add(r.ctx, &metav1.AddRepositoryRequest{Name: repo, Access: access()}, ""))(r.t)
}

func access() *metav1.RepositoryAccess {
	return &metav1.RepositoryAccess{Url: "/offsite", Key: make([]byte, 32)}
}

func (r *rig) volume(name string) *catalog.VolumeRecord {
	return must(r.cat.Volumes.Create(r.ctx, catalog.VolumeSpec{Name: name, Geometry: placement.Geometry{Size: 1 << 30}}))(r.t)
}

func (r *rig) named(name string) *catalog.VolumeRecord {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return must(r.cat.Volumes.Named(name))(r.t)
}

func (r *rig) snap(name string, volumes ...string) *snapshots.Record {
	return must(r.cat.Snapshots.Create(r.ctx, &snapshots.CreateRequest{Volumes: volumes, Name: name}))(r.t)[0].Records[0]
}

// snapshots returns the ready snapshots of a volume.
func (r *rig) snapshots(volume string) []*snapshots.Record {
	return slices.DeleteFunc(slices.Clone(must(r.cat.Snapshots.List(volume))(r.t)[0].Records), func(s *snapshots.Record) bool { return s.State != snapshots.Ready })
}

func (r *rig) start(volumes ...string) *metav1.Job {
	r.t.Helper()
	return must(r.Create(r.ctx, CreateRequest{Volumes: volumes}))(r.t)
}

// ended waits for a job, and checks its outcome.
func (r *rig) ended(j *metav1.Job, want jobs.Outcome) *metav1.Job {
	r.t.Helper()
	r.await("the end of a job", func() bool { return r.e.Job(j.GetId()) == nil })
	j = must(r.e.Show(j.GetId()))(r.t)
	if j.GetState() != string(want) {
		r.t.Fatalf("job is not %s: %v", want, j)
	}
	return j
}

// backup makes a backup, and returns what the worker was asked to do for the first volume.
func (r *rig) backup(volumes ...string) *metav1.BackupWork {
	r.t.Helper()
	return r.workOf(r.ended(r.start(volumes...), jobs.Done), volumes[0])
}

func (r *rig) workOf(j *metav1.Job, volume string) *metav1.BackupWork {
	return r.assigned(func(a *metav1.Assignment) bool { return a.GetJob() == j.GetId() && isFinishOf(volume)(a) })[0].GetSpec().GetBackup()
}

func idOf(w *metav1.BackupWork) string { return w.GetBackup().GetRef().GetId() }

// wantParent checks the parent and the base of a backup. Each may be nil.
func (r *rig) wantParent(w, parent, base *metav1.BackupWork) {
	r.t.Helper()
	if !proto.Equal(w.GetBackup().GetParent(), parent.GetBackup().GetRef()) || !proto.Equal(w.GetBase(), base.GetSnapshot()) {
		r.t.Fatalf("parent %v and base %v, want %v and %v", w.GetBackup().GetParent(), w.GetBase(), parent.GetBackup().GetRef(), base.GetSnapshot())
	}
}

// ids returns the ids in the whole list, each once.
func (r *rig) ids(volume string, scan bool) (out []string) {
	r.t.Helper()
	for _, m := range must(r.List(r.ctx, &metav1.ListBackupsRequest{Volume: volume, Scan: scan}))(r.t).GetBackups() {
		out = append(out, m.GetRef().GetId())
	}
	return slices.Compact(out)
}

func (r *rig) wantList(volume string, scan bool, want ...string) {
	r.t.Helper()
	if !slices.Equal(r.ids(volume, scan), want) {
		r.t.Fatalf("backups of %q: %v, want %v", volume, r.ids(volume, scan), want)
	}
}

func (r *rig) refused(err error, kind apierr.Kind, text string) {
	r.t.Helper()
	if !apierr.Is(err, kind) || !strings.Contains(err.Error(), text) {
		r.t.Fatalf("error %v, want one of kind %d with %q", err, kind, text)
	}
}

func errorOf[T any](_ T, err error) error { return err }

// plant writes the manifests of a scheduled backup into the repository, and returns its id.
func (r *rig) plant(cluster string, taken time.Time, volumes ...string) string {
	id := taken.UTC().Format("20060102-150405") + "-000000"
	var group []*metav1.GroupMember
	for _, name := range volumes {
		group = append(group, &metav1.GroupMember{Volume: name, Family: Family(r.named(name))})
	}
	for _, m := range group {
		b := &metav1.VolumeBackup{Ref: Ref{cluster, m.GetFamily(), id}.Message(), Volume: m.GetVolume(), Group: group, Scheduled: true, TakenUnixMs: taken.UnixMilli()}
		r.direct(cluster, &metav1.WorkSpec{Work: &metav1.WorkSpec_Backup{Backup: &metav1.BackupWork{Backup: b}}})
	}
	return id
}

// lose removes a manifest from the repository.
func (r *rig) lose(id, volume string) {
	r.direct(ownCluster, &metav1.WorkSpec{Work: &metav1.WorkSpec_Prune{Prune: &metav1.PruneWork{Family: Family(r.named(volume)), Delete: []string{id}}}})
}

// manifests returns the ids of the manifests in the repository.
func (r *rig) manifests() (ids []string) {
	for _, m := range r.direct("", &metav1.WorkSpec{Work: &metav1.WorkSpec_Scan{Scan: &metav1.ScanWork{}}}).GetBackups() {
		ids = append(ids, m.GetRef().GetId())
	}
	return ids
}

func (r *rig) direct(cluster string, spec *metav1.WorkSpec) *metav1.WorkResult {
	result, failure := r.bucket.Do(r.ctx, &metav1.Assignment{Cluster: cluster, Access: access(), Step: metav1.WorkStep_WORK_STEP_FINISH, Spec: spec})
	if failure != nil {
		r.t.Fatal(failure)
	}
	return result
}
