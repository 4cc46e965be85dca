package jobs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/storage/level"
)

const (
	plan   = metav1.WorkStep_WORK_STEP_PLAN
	slice  = metav1.WorkStep_WORK_STEP_SLICE
	finish = metav1.WorkStep_WORK_STEP_FINISH

	temporary    = metav1.FailureKind_FAILURE_KIND_TEMPORARY
	noRepository = metav1.FailureKind_FAILURE_KIND_NO_REPOSITORY
	denied       = metav1.FailureKind_FAILURE_KIND_DENIED
	damaged      = metav1.FailureKind_FAILURE_KIND_DAMAGED
)

// world is an Engine on a clock that moves only when the test says so. The test plays the workers.
type world struct {
	t       *testing.T
	etcd    *clientv3.Client
	e       *Engine
	term    uint64
	stop    func()
	sealKey byte
	elapsed atomic.Int64
	// held has the claims of each worker, and seen all claim ids.
	held map[string][]uint64
	seen map[uint64]bool

	mu sync.Mutex
	// hook, if set, is called by all functions of the kinds. ends has the successful calls of End.
	hook func(ctx context.Context, name string, j *Job) error
	ends map[uint64]ending
}

type ending struct {
	job     *Job
	results []*metav1.WorkResult
}

// newWorld returns a world with the repository "r" and the worker "w".
func newWorld(t *testing.T) *world {
	w := &world{t: t, stop: func() {}, held: map[string][]uint64{}, seen: map[uint64]bool{}, ends: map[uint64]ending{}}
	w.etcd = testetcd.New(t, "10.0.0.250:2379").Client()
	t.Cleanup(func() { w.stop() })
	w.failover()
	added := w.add("r", "s3://bucket/r")
	w.finish("w", w.claim("w"), &metav1.WorkResult{RepositoryId: "id-r", Created: true})
	w.must(<-added)
	return w
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) prefix() string { return "/" + w.t.Name() }

func (w *world) now() time.Time {
	return time.Date(2026, 12, 27, 10, 30, 0, 0, time.UTC).Add(time.Duration(w.elapsed.Load()))
}

// pass moves the clock. The given workers report meanwhile.
func (w *world) pass(d time.Duration, workers ...string) {
	for ; d > 0; d -= 4 * time.Second {
		w.elapsed.Add(int64(min(d, 4*time.Second)))
		for _, name := range workers {
			w.report(name)
		}
	}
}

// failover ends the term and starts the next one.
func (w *world) failover() { w.open(); w.run() }

func (w *world) open() {
	w.stop()
	w.term++
	ctx := w.t.Context()
	election := fmt.Sprintf("%s/election/%d", w.prefix(), w.term)
	r, err := w.etcd.Put(ctx, election, "")
	w.must(err)
	store, err := metastore.Open(ctx, metastore.Options{
		Etcd: etcdclient.Of(w.etcd), Prefix: w.prefix(), ElectionKey: election, Revision: r.Header.Revision, Valid: func() bool { return true },
	})
	w.must(err)
	sealer, err := seal.New(bytes.Repeat([]byte{0x80 + w.sealKey}, 32))
	w.must(err)
	w.e, err = Open(ctx, Options{
		Store: store, Writer: metastore.NewWriter(store, func() {}), Sealer: sealer, Cluster: "c1", Term: w.term, Now: w.now,
		Witness: func(machine string) bool { return machine == machineOf("small") },
	})
	w.must(err)
	for name, steps := range map[string]Steps{"backup": SlicedAndFinished, "restore": Sliced, "prune": Single} {
		w.e.Register(Kind{
			Name: name, Steps: steps, Writes: name != "restore", KeepsSlices: name == "backup",
			Prepare: func(ctx context.Context, j *Job) error { return w.call(ctx, "prepare", j) },
			Spec: func(ctx context.Context, c Claim) (*metav1.WorkSpec, error) {
				return &metav1.WorkSpec{Work: &metav1.WorkSpec_Prune{Prune: &metav1.PruneWork{Family: c.Job.Parts[c.Part].Volume}}}, w.call(ctx, "spec", c.Job)
			},
			End: w.end,
		})
	}
}

func (w *world) run() {
	ctx, cancel := context.WithCancel(w.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { _ = w.e.Run(ctx) })
	w.stop = func() { cancel(); wg.Wait() }
}

func (w *world) setHook(f func(ctx context.Context, name string, j *Job) error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.hook = f
}

func (w *world) call(ctx context.Context, name string, j *Job) error {
	w.mu.Lock()
	hook := w.hook
	w.mu.Unlock()
	if hook == nil {
		return nil
	}
	return hook(ctx, name, j)
}

func (w *world) end(ctx context.Context, j *Job, results []*metav1.WorkResult) error {
	if err := w.call(ctx, "end", j); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ends[j.ID] = ending{j, results}
	return nil
}

func (w *world) update(f func(x *metastore.Tx) error) {
	w.t.Helper()
	w.must(w.e.o.Writer.Update(w.t.Context(), f))
}

// start starts a job with a part for each volume, whose name is also its key.
func (w *world) start(kind string, volumes ...string) (id uint64) {
	j := Job{Kind: kind, Repository: "r"}
	for _, v := range volumes {
		j.Parts = append(j.Parts, Part{Volume: v, Key: v})
	}
	w.update(func(x *metastore.Tx) error {
		started, err := w.e.Start(x, j)
		w.must(err)
		id = started.ID
		return nil
	})
	return id
}

func access(url string) *metav1.RepositoryAccess {
	a := &metav1.RepositoryAccess{Url: url, Key: []byte("the key of the test's repository")}
	if !isDirectory(url) {
		a.AccessKeyId, a.AccessKeySecret = "user", "the S3 secret"
	}
	return a
}

// async runs f in the background.
func (w *world) async(f func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- f() }()
	return done
}

func (w *world) add(name, url string) <-chan error {
	return w.async(func() error {
		_, err := w.e.Repositories.Add(w.t.Context(), &metav1.AddRepositoryRequest{Name: name, Access: access(url)}, "")
		return err
	})
}

func identity(name string) *metav1.WorkerIdentity {
	return &metav1.WorkerIdentity{Name: name, Run: 1, Address: name + ":1", Level: uint32(level.Newest)}
}

func machineOf(worker string) string { return "m-" + worker }

// report renews all claims of a worker, and returns those that are lost.
func (w *world) report(name string, progress ...*metav1.ClaimProgress) []uint64 {
	for _, id := range w.held[name] {
		if len(progress) == 0 || progress[0].GetClaim() != id {
			progress = append(progress, &metav1.ClaimProgress{Claim: id})
		}
	}
	lost, err := w.e.Workers.Report(&metav1.ReportWorkerRequest{Worker: identity(name), Claims: progress}, machineOf(name))
	w.must(err)
	return lost
}

// try returns the work that a worker gets within a time, or nil.
func (w *world) try(name string, wait time.Duration) *metav1.Assignment {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), wait)
	defer cancel()
	for ctx.Err() == nil {
		a, err := w.e.ClaimWork(ctx, &metav1.ClaimWorkRequest{Worker: identity(name), Slices: true, Others: true, Held: w.held[name]}, machineOf(name))
		if !errors.Is(err, context.DeadlineExceeded) {
			w.must(err)
		}
		if a != nil {
			if w.seen[a.GetClaim()] {
				w.t.Fatalf("claim %d was issued twice", a.GetClaim())
			}
			w.held[name] = append(w.held[name], a.GetClaim())
			w.seen[a.GetClaim()] = true
			return a
		}
	}
	return nil
}

func (w *world) claim(name string) *metav1.Assignment {
	w.t.Helper()
	a := w.try(name, 20*time.Second)
	if a == nil {
		w.t.Fatalf("%s got no work; the jobs are %v", name, w.e.List(false))
	}
	return a
}

func (w *world) idle(name string) {
	w.t.Helper()
	if a := w.try(name, 50*time.Millisecond); a != nil {
		w.t.Fatalf("%s got work: job %d, %v", name, a.GetJob(), a.GetStep())
	}
}

func (w *world) send(name string, r *metav1.FinishClaimRequest) {
	w.t.Helper()
	r.Worker = identity(name)
	w.must(w.e.FinishClaim(w.t.Context(), r))
	var rest []uint64
	for _, id := range w.held[name] {
		if id != r.GetClaim() {
			rest = append(rest, id)
		}
	}
	w.held[name] = rest
}

func (w *world) finish(name string, a *metav1.Assignment, r *metav1.WorkResult) {
	w.t.Helper()
	w.send(name, &metav1.FinishClaimRequest{Claim: a.GetClaim(), Result: r})
}

func (w *world) fail(name string, a *metav1.Assignment, kind metav1.FailureKind, text string) {
	w.t.Helper()
	w.send(name, &metav1.FinishClaimRequest{Claim: a.GetClaim(), Failure: &metav1.WorkFailure{Kind: kind, Text: text}})
}

// planOf returns a plan of n full slices.
func planOf(n int) *metav1.WorkResult {
	r := &metav1.WorkResult{Plan: []byte("plan")}
	for i := range n {
		r.Slices = append(r.Slices, &metav1.PlannedSlice{Slice: uint32(3 * i), Bytes: sliceSize})
	}
	return r
}

func (w *world) show(id uint64) *metav1.Job {
	w.t.Helper()
	j, err := w.e.Show(id)
	w.must(err)
	return j
}

func (w *world) until(what string, f func() bool) {
	w.t.Helper()
	details := func() string { return fmt.Sprint("jobs: ", w.e.List(false)) }
	testenv.Poll{Limit: 20 * time.Second, Details: details}.Eventually(w.t, what, f)
}

// await waits until a job has a state, and an error that contains text.
func (w *world) await(id uint64, state, text string) *metav1.Job {
	w.t.Helper()
	w.until(fmt.Sprintf("job %d is %s: %s", id, state, text), func() bool {
		j := w.show(id)
		return j.GetState() == state && strings.Contains(j.GetError(), text)
	})
	return w.show(id)
}

// stored returns the records of a table.
func (w *world) stored(table string) (out []string) {
	r, err := w.etcd.Get(w.t.Context(), w.prefix()+"/"+table+"/", clientv3.WithPrefix())
	w.must(err)
	for _, kv := range r.Kvs {
		out = append(out, string(kv.Value))
	}
	return out
}
