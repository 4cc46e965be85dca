package worker

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	workerv1 "github.com/ashlar-storage/ashlar/api/worker/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/fill"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// fillPeers is the metaserver and the set of fills, as fillLoop sees them.
type fillPeers struct {
	metav1.NodeClient
	news chan struct{}

	sync.Mutex
	refusal        error
	version        uint64
	listed, known  []*metav1.FillSpec
	passes, stored []*metav1.FillProgress
	calls, idle    int
}

func (p *fillPeers) with(f func()) {
	p.Lock()
	defer p.Unlock()
	f()
}

func (p *fillPeers) ReportFills(ctx context.Context, q *metav1.ReportFillsRequest, _ ...grpc.CallOption) (reply *metav1.ReportFillsReply, err error) {
	p.with(func() {
		p.calls++
		p.stored, err = q.GetPasses(), p.refusal
		reply = &metav1.ReportFillsReply{Version: p.version, Fills: p.listed}
	})
	if err == nil && reply.GetVersion() == q.GetKnown() {
		reply.Fills, err = nil, wait.Sleep(ctx, time.Second)
	}
	return reply, err
}

func (p *fillPeers) Update(specs []*metav1.FillSpec) { p.with(func() { p.known = specs }) }
func (p *fillPeers) News() <-chan struct{}           { return p.news }

func (p *fillPeers) Progress() (passes []*metav1.FillProgress) {
	p.with(func() { passes = p.passes })
	return passes
}

func TestFillLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fillPeers{news: make(chan struct{}, 1), refusal: status.Error(codes.Unimplemented, "unknown method"), version: 1}
		core, logs := observer.New(zap.InfoLevel)
		w := newWorker(Config{Name: "w"}, Options{Log: zap.New(core), Registry: prometheus.NewRegistry()}, p)
		go w.fillLoop(t.Context(), p, func() { p.with(func() { p.idle++ }) })
		step := func(what string, change func(), d time.Duration, ok func() bool) {
			t.Helper()
			p.with(func() { p.calls = 0; change() })
			time.Sleep(d)
			synctest.Wait()
			p.with(func() {
				if !ok() {
					t.Errorf("%s: %d calls, the fills %v, the passes %v", what, p.calls, p.known, p.stored)
				}
			})
		}
		step("an older metaserver", func() {}, time.Minute, func() bool { return p.calls <= 13 && logs.Len() == 0 })
		step("no fills", func() { p.refusal = nil }, time.Minute, func() bool { return p.calls <= 61 && p.idle == 1 })
		step("a new fill", func() { p.version, p.listed = 2, []*metav1.FillSpec{{Volume: 1}} }, 2300*time.Millisecond, func() bool { return len(p.known) == 1 })
		step("news", func() { p.passes = []*metav1.FillProgress{{Ended: true}}; wait.Signal(p.news) }, 0, func() bool { return len(p.stored) == 1 })
		step("no metaserver", func() { p.refusal = errors.New("down") }, time.Minute, func() bool { return p.calls <= 61 && len(p.known) == 1 })
		step("another metaserver with the same version", func() { p.refusal, p.listed = nil, nil }, reportEvery, func() bool { return len(p.known) == 0 && p.idle == 2 })
	})
}

func TestBackupAsSourceOfFill(t *testing.T) {
	s := newSite(t)
	b := s.backUp()
	spec := &metav1.BackupSource{Cluster: testCluster, Repository: "r", RepositoryId: s.base.GetRepositoryId(), Access: s.base.GetAccess(), Backup: b.GetRef()}
	admitted := 0
	hooks := fill.Hooks{Retrying: func(error) {}, Admit: func(_ context.Context, n int) error { admitted += n; return nil }}
	opener := &fillOpener{executor: s.executor, calls: &callSet{}}
	source := opener.backup(spec, testSize, hooks)
	read := func(source fill.Source, p fill.Priority) error {
		data := make([]byte, 8192)
		err := source.Read(t.Context(), 4096, data, p)
		if err == nil && !bytes.Equal(data, s.volumes[1][4096:][:len(data)]) {
			t.Error("the data differs")
		}
		return err
	}
	if err := read(source, fill.Urgent); err != nil || admitted != 0 {
		t.Errorf("an urgent read has admitted %d bytes: %v", admitted, err)
	}
	if err := read(source, fill.Background); err != nil || admitted == 0 {
		t.Errorf("a read in the background has admitted %d bytes: %v", admitted, err)
	}

	dir, moved := spec.GetAccess().GetUrl(), filepath.Join(t.TempDir(), "share")
	if err := errors.Join(os.Rename(dir, moved), os.Mkdir(dir, 0o700)); err != nil {
		t.Fatal(err)
	}
	for range 2 { // with and without an open repository
		if err := read(source, fill.Urgent); err == nil || errors.Is(err, fill.ErrUnreadable) || !strings.Contains(err.Error(), "repository r") {
			t.Errorf("a share that is not mounted: %v", err)
		}
	}
	if err := errors.Join(os.Remove(dir), os.Rename(moved, dir), read(source, fill.Urgent)); err != nil {
		t.Fatal(err)
	}

	if err := os.RemoveAll(filepath.Join(dir, testCluster, testFamily, "data")); err != nil {
		t.Fatal(err)
	}
	if err := read(source, fill.Urgent); !errors.Is(err, fill.ErrUnreadable) {
		t.Errorf("a missing pack: %v", err)
	}
	s.do(&metav1.WorkSpec{Work: &metav1.WorkSpec_Prune{Prune: &metav1.PruneWork{Family: testFamily, Delete: []string{b.GetRef().GetId()}, Before: "20261228-000000-000000"}}})
	if err := read(source, fill.Urgent); !errors.Is(err, repository.ErrGone) || errors.Is(err, fill.ErrUnreadable) {
		t.Errorf("a pruned backup: %v", err)
	}
}

func TestEarlierBackupAsSourceOfFill(t *testing.T) {
	s := newSite(t)
	b := s.backUp()
	for _, c := range []struct {
		after time.Duration
		want  error
	}{{-time.Hour, repository.ErrGone}, {time.Hour, nil}} {
		s.executor.pool = repository.NewPool(repository.MemoryDefault)
		spec := &metav1.BackupSource{Access: s.base.GetAccess(), Backup: b.GetRef(), AsOfUnixMs: b.GetTakenUnixMs() + c.after.Milliseconds()}
		source := (&fillOpener{executor: s.executor, calls: &callSet{}}).backup(spec, testSize, fill.Hooks{Retrying: func(error) {}})
		data := make([]byte, testSize)
		if err := source.Read(t.Context(), 0, data, fill.Urgent); !errors.Is(err, c.want) || err == nil && !bytes.Equal(data, s.volumes[1]) {
			t.Errorf("%v after the backup: %v, or other data", c.after, err)
		}
	}
}

// TestRightsOnThePort makes calls that the services reject before they connect to anything.
func TestRightsOnThePort(t *testing.T) {
	const allowed, denied, unknown = codes.OK, codes.PermissionDenied, codes.Unauthenticated
	for access, callers := range map[metav1.Access]map[trust.Role][2]codes.Code{
		metav1.Access_ACCESS_CLOSED: {trust.Metaserver: {allowed, allowed}, trust.Gateway: {allowed, denied}, trust.Chunkserver: {denied, denied}},
		metav1.Access_ACCESS_MIXED:  {trust.Metaserver: {allowed, allowed}, trust.Gateway: {allowed, denied}, "": {allowed, unknown}},
	} {
		cluster := trusttest.New(t, access)
		o := Options{Log: zap.NewNop(), Registry: prometheus.NewRegistry(), Identity: cluster.Machine(t, trust.Worker)}
		w := newWorker(Config{Name: "w", Listen: "127.0.0.1:0"}, o, &fillPeers{version: 1})
		w.connect()
		var services sync.WaitGroup
		t.Cleanup(services.Wait)
		for _, service := range w.services {
			services.Go(func() { service(t.Context()) })
		}
		testenv.Eventually(t, "the worker listens", func() bool { return w.address.Load() != nil })
		for role, want := range callers {
			var caller *trust.Identity
			if role != "" {
				caller = cluster.Machine(t, role)
			}
			conn, err := grpc.NewClient("passthrough:///"+*w.address.Load(), caller.DialOptions(trust.Worker)...)
			if err != nil {
				t.Fatal(err)
			}
			_, fetchErr := workerv1.NewFillClient(conn).Fetch(t.Context(), &workerv1.FetchRequest{Length: 1})
			_, scanErr := workerv1.NewSanClient(conn).Scan(t.Context(), &metav1.SanAccess{})
			for i, err := range []error{fetchErr, scanErr} {
				if got := status.Code(err); got != want[i] && (got != codes.InvalidArgument || want[i] != allowed) {
					t.Errorf("%v, the role %q, call %d: %v, want %v", access, role, i, err, want[i])
				}
			}
			_ = conn.Close()
		}
	}
}
