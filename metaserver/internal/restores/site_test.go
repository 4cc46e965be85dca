package restores

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs/jobstest"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// site is a cluster: the real catalog, jobs, backups and restores of one term after the other, over a model of the copysets
// and a model of a worker. The tests stop a job at an exact chunk or commit, which real daemons cannot be made to do.
type site struct {
	t      *testing.T
	id     string
	prefix string
	etcd   *clientv3.Client
	data   *copysets
	bucket *bucket

	// commits counts the attempts to commit. before, if set, is called before each, and ends the term by returning false.
	commits atomic.Int64
	before  atomic.Pointer[func(commit int64) bool]
	// hook, if set, is called for the slice of a restore before each write. A failure ends the slice.
	hook atomic.Pointer[func(context.Context, *metav1.RestoreWork) *metav1.WorkFailure]
	// written counts the chunks that restores have written, scans the scans, and uploads the assignments that write
	// to the repository.
	written, scans, uploads atomic.Int64

	// mu guards the term. era changes with each metadata restore.
	mu   sync.Mutex
	term *term
	era  uint64

	// stalled has the grants of all slices, with which a stalled worker may write at any time.
	stalledMu sync.Mutex
	stalled   []*metav1.RestoreWork
}

type term struct {
	*Manager
	cat *catalog.Catalog
	// over is done when the term has ended. stop ends it, and waits for its goroutines.
	over       <-chan struct{}
	stop       func()
	stopWorker func()
}

func newSite(t *testing.T, b *bucket, id string) *site {
	s := &site{t: t, id: strings.Repeat(id, 32), prefix: "/" + rand.Text(), bucket: b}
	s.data = &copysets{volumes: map[layout.VolumeID]map[layout.CopysetID]*stored{}}
	s.etcd = testetcd.New(t, fmt.Sprintf("10.0.%d.250:2379", id[0])).Client()
	s.open(false)
	t.Cleanup(func() { s.term.stop() })
	s.addRepository(false, false)
	return s
}

func (s *site) addRepository(existing, readOnly bool) {
	s.must(s.call(func(ctx context.Context, m *term, call string) error {
		access := &metav1.RepositoryAccess{Url: "/backups", Key: bytes.Repeat([]byte{1}, 32)}
		_, err := m.o.Jobs.Repositories.Add(ctx, &metav1.AddRepositoryRequest{Name: "r", Access: access, Existing: existing, ReadOnly: readOnly}, call)
		return err
	}))
}

// twoSites returns a site with the volumes db and log, which have some data, and an empty site.
func twoSites(t *testing.T) (a, b *site) {
	shared := &bucket{contents: map[backups.Ref]image{}}
	a, b = newSite(t, shared, "a"), newSite(t, shared, "b")
	for _, name := range []string{"db", "log"} {
		a.createVolume(name)
		a.write(name, content{0: name, 1: name, 2: name})
	}
	return a, b
}

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) refused(err error, text string) {
	s.t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		s.t.Fatalf("got %v, want a refusal with %q", err, text)
	}
}

// open starts the next term. restored means that its metadata is older than the copysets.
func (s *site) open(restored bool) {
	ctx, cancel := context.WithCancel(context.Background())
	key := s.prefix + "-election/" + rand.Text()
	put, err := s.etcd.Put(ctx, key, "")
	s.must(err)
	var opened atomic.Bool
	store, err := metastore.Open(ctx, metastore.Options{
		Etcd: etcdclient.Of(s.etcd), Prefix: s.prefix, ElectionKey: key, Revision: put.Header.Revision, Dead: func(error) { cancel() },
		Valid: func() bool { f := s.before.Load(); return !opened.Load() || f == nil || (*f)(s.commits.Add(1)) },
	})
	s.must(err)
	log := zap.NewNop()
	record := func(events.Event) {}
	cat, err := catalog.Open(ctx, catalog.Options{
		Store: store, Log: log, Space: space{}, Raiser: s.data, Copysets: s.data, Fences: s.data, Replicas: s.data, Revision: put.Header.Revision,
		TrashKeep: time.Hour, RaiseWait: 200 * time.Millisecond, RaiseRetry: 20 * time.Millisecond,
	})
	s.must(err)
	sealer, err := seal.New(bytes.Repeat([]byte{0x80}, 32))
	s.must(err)
	engine, err := jobs.Open(ctx, jobs.Options{Store: store, Writer: cat.Writer(), Log: log, Sealer: sealer, Cluster: s.id, Term: uint64(put.Header.Revision)})
	s.must(err)
	if restored {
		s.era = uint64(put.Header.Revision) << layout.EraShift
	}
	own, err := backups.Open(ctx, backups.Options{Store: store, Catalog: cat, Jobs: engine, Log: log, Record: record, Era: s.era})
	s.must(err)
	m, err := Open(ctx, Options{Store: store, Catalog: cat, Jobs: engine, Backups: own, Record: record, Log: log, Differ: s.data, PollEvery: 30 * time.Millisecond})
	s.must(err)
	if restored {
		s.must(errors.Join(cat.RecoverAfterRestore(ctx, s.era), engine.RecoverAfterRestore(ctx, s.era)))
	}
	opened.Store(true)
	var wg sync.WaitGroup
	clones := func(ctx context.Context) error { return cat.Clones.Run(ctx, s.data) }
	for _, run := range []func(context.Context) error{cat.Run, cat.Snapshots.Run, cat.Reconciler.Run, clones, engine.Run, own.Run, m.Run} {
		wg.Go(func() { _ = run(ctx) })
	}
	stopWorker := jobstest.Start(ctx, jobstest.Direct{Engine: engine}, "worker", s.work)
	s.term = &term{Manager: m, cat: cat, over: ctx.Done(), stopWorker: stopWorker, stop: func() { cancel(); stopWorker(); wg.Wait() }}
}

// active returns the term, and starts the next one if it is over.
func (s *site) active() *term {
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-s.term.over:
		s.term.stop()
		s.open(false)
	default:
	}
	return s.term
}

func (s *site) failover() { s.active().stop() }

// call makes a call, and retries it after a failover as a client does.
func (s *site) call(f func(ctx context.Context, m *term, call string) error) error {
	for name := rand.Text(); ; {
		m := s.active()
		ctx, cancel := context.WithTimeout(metastore.WithRequest(s.t.Context(), name), time.Minute)
		var wg sync.WaitGroup
		wg.Go(func() {
			select {
			case <-m.over:
				cancel()
			case <-ctx.Done():
			}
		})
		err := f(ctx, m, name)
		cancel()
		wg.Wait()
		if err == nil || s.active() == m {
			return err
		}
	}
}

// dump returns the metadata.
func (s *site) dump() *clientv3.GetResponse {
	r, err := s.etcd.Get(context.Background(), s.prefix+"/", clientv3.WithPrefix())
	if err != nil {
		s.t.Error(err)
	}
	return r
}

// restoreMetadata starts a term with the metadata of a dump, and waits until the volumes are reconciled.
func (s *site) restoreMetadata(dump *clientv3.GetResponse) {
	s.loadMetadata(dump)
	s.reconciled()
}

func (s *site) loadMetadata(dump *clientv3.GetResponse) {
	s.term.stop()
	s.prefix += "+"
	for _, kv := range dump.Kvs {
		_, rest, _ := strings.Cut(string(kv.Key[1:]), "/")
		_, err := s.etcd.Put(s.t.Context(), s.prefix+"/"+rest, string(kv.Value))
		s.must(err)
	}
	s.open(true)
}

func (s *site) reconciled() {
	s.until("the reconciliation", func() bool {
		return !slices.ContainsFunc(s.volumes(), func(v *catalog.VolumeRecord) bool { return v.Restore.Pending != "" })
	})
}

func (s *site) until(what string, done func() bool) {
	s.t.Helper()
	for began := time.Now(); !done(); time.Sleep(5 * time.Millisecond) {
		m := s.active()
		if time.Since(began) > time.Minute {
			s.t.Fatalf("timed out waiting for %s\nstandbys: %v\njobs: %v", what, m.Standbys(), m.o.Jobs.List(true))
		}
	}
}

func (s *site) volumes() []*catalog.VolumeRecord {
	return slices.DeleteFunc(s.active().cat.View().Volumes, func(v *catalog.VolumeRecord) bool { return v.Deleting })
}

// find returns a volume, or nil.
func (s *site) find(name string) *catalog.VolumeRecord {
	for _, v := range s.volumes() {
		if v.Name == name {
			return v
		}
	}
	return nil
}

func (s *site) volume(name string) *catalog.VolumeRecord {
	s.t.Helper()
	v := s.find(name)
	if v == nil {
		s.t.Fatalf("there is no volume %s", name)
	}
	return v
}

func (s *site) createVolume(name string) {
	s.must(s.call(func(ctx context.Context, m *term, call string) error {
		_, err := m.cat.Volumes.Create(ctx, catalog.VolumeSpec{Name: name, Request: call, Geometry: placement.Geometry{Size: 4 * chunk, ChunkSize: chunk, StripeCount: 1}})
		return err
	}))
}

// checkUsable returns an error if a volume is inbound, or is being cloned, imported or rolled back. Exactly those states
// forbid a rename.
func (s *site) checkUsable(v *catalog.VolumeRecord) error {
	cat := s.active().cat
	cat.Writer().RLock()
	defer cat.Writer().RUnlock()
	return cat.Admit(v, catalog.OpRename)
}

// write writes to a volume as a host does.
func (s *site) write(name string, data content) {
	s.t.Helper()
	v := s.volume(name)
	s.must(s.checkUsable(v))
	for index, text := range data {
		c, _ := v.Content().Map.Copyset(index)
		s.must(s.data.put(c, v.ID, snapshots.Grant{Initiator: 1, Epoch: 1, Access: v.Access}, index, text))
	}
}

// image is the size and the content of a volume.
type image struct {
	size int64
	data content
}

func (i image) equal(o image) bool { return i.size == o.size && maps.Equal(i.data, o.data) }

// images returns what hosts read from usable volumes, after all stalled workers have tried to write.
func (s *site) images(names ...string) (out []image) {
	s.t.Helper()
	s.stalledMu.Lock()
	for _, w := range s.stalled {
		if slices.ContainsFunc(names, func(name string) bool { return uint64(s.volume(name).ID) == w.GetVolume().GetVolume() }) {
			_ = s.put(w, 0, "from a stalled worker") // the content shows if this succeeds
			_ = s.put(w, 1, "from a stalled worker")
		}
	}
	s.stalledMu.Unlock()
	for _, name := range names {
		v := s.volume(name)
		s.must(s.checkUsable(v))
		out = append(out, image{v.Size, s.data.read(v.ID, 0)})
	}
	return out
}

func (s *site) expect(want []image, names ...string) {
	s.t.Helper()
	if !slices.EqualFunc(s.images(names...), want, image.equal) {
		s.t.Fatalf("%v have %v, want %v", names, s.images(names...), want)
	}
}

func (s *site) snapshotNames(volume string) (names []string) {
	all, err := s.active().cat.Snapshots.List(volume)
	s.must(err)
	for _, r := range all[0].Records {
		if r.State != snapshots.Deleting {
			names = append(names, r.Name)
		}
	}
	return names
}

// await returns a job after it has ended.
func (s *site) await(j *metav1.Job) *metav1.Job {
	s.t.Helper()
	s.until(fmt.Sprint("job ", j.GetId()), func() bool {
		next, err := s.active().o.Jobs.Show(j.GetId())
		s.must(err)
		j = next
		return j.GetEndedUnixMs() != 0
	})
	return j
}

// backup backs volumes up, and returns the id and their content.
func (s *site) backup(names ...string) (string, []image) {
	s.t.Helper()
	var j *metav1.Job
	s.must(s.call(func(ctx context.Context, m *term, call string) (err error) {
		j, err = m.o.Backups.Create(ctx, backups.CreateRequest{Volumes: names, Call: call})
		return err
	}))
	j = s.await(j)
	if j.GetState() != "done" {
		s.t.Fatalf("backup: %v", j)
	}
	return j.GetBackup(), s.images(names...)
}

func (s *site) restore(id string, q Request) (j *metav1.Job, err error) {
	err = s.call(func(ctx context.Context, m *term, call string) (err error) {
		if q.Backups, err = m.o.Backups.Resolve(ctx, &metav1.BackupSelector{Id: id}); err == nil {
			q.Call = call
			j, err = m.Restore(ctx, q)
		}
		return err
	})
	return j, err
}

func (s *site) create(q CreateRequest) error {
	return s.call(func(ctx context.Context, m *term, call string) error {
		q.Call = call
		if q.Unused == nil {
			q.Unused = func(context.Context, string, []string) error { return nil }
		}
		_, err := m.Create(ctx, &q)
		return err
	})
}

// standby returns the standby of a volume, or nil.
func (s *site) standby(volume string) *metav1.Standby {
	for _, b := range s.active().Standbys() {
		if slices.Contains(b.GetVolumes(), volume) {
			return b
		}
	}
	return nil
}

func (s *site) applied(volume, id string) {
	s.t.Helper()
	s.until("backup "+id+" of "+volume, func() bool { return s.standby(volume).GetApplied() == id })
}

func (s *site) promote(names ...string) (r *metav1.PromoteStandbyReply, err error) {
	err = s.call(func(ctx context.Context, m *term, call string) (err error) {
		r, err = m.Promote(ctx, names, call)
		return err
	})
	return r, err
}

// promoted promotes a standby, and checks its content.
func (s *site) promoted(id string, want []image, names ...string) {
	s.t.Helper()
	r, err := s.promote(names...)
	s.must(err)
	if r.GetBackup() != id {
		s.t.Fatalf("promoted with backup %q, want %q", r.GetBackup(), id)
	}
	s.expect(want, names...)
}

// stall lets restores write some more chunks, and then blocks them. It returns a function that waits for that.
func (s *site) stall(chunks int64) (await func()) {
	var left atomic.Int64
	left.Store(chunks)
	s.hook.Store(new(func(ctx context.Context, _ *metav1.RestoreWork) *metav1.WorkFailure {
		if left.Add(-1) >= 0 {
			return nil
		}
		for s.hook.Load() != nil && ctx.Err() == nil {
			time.Sleep(time.Millisecond)
		}
		return &metav1.WorkFailure{Kind: metav1.FailureKind_FAILURE_KIND_TEMPORARY, Text: "the disks are full"}
	}))
	written := s.written.Load()
	return func() {
		s.t.Helper()
		s.until("a job to stall", func() bool { return left.Load() < 0 && s.written.Load() >= written+chunks })
	}
}

// variants runs n subtests in virtual time.
func variants(t *testing.T, n int, f func(t *testing.T, i int)) {
	for i := range n {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			t.Parallel()
			simnet.Test(t, func(t *testing.T) { f(t, i) })
		})
	}
}
