package repository

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	kib, mib, gib = 1 << 10, 1 << 20, 1 << 30

	clusterA, clusterB = "aaaa0000aaaa0000", "bbbb1111bbbb1111"
	family             = "6001405f00000000000000000000abcd"
)

var testKey = Key([]byte("a key for tests and nothing else"))

// smallPool has packs of 1 MiB, so that little data fills several, and memory for any number of stalled steps.
var smallPool = sync.OnceValue(newSmallPool)

// layerPool also treats small indexes like large ones, so that most backups do not read them all.
var layerPool = sync.OnceValue(func() *Pool {
	p := newSmallPool()
	p.smallIndexes = 0
	p.pendingRatio = 1000
	return p
})

func newSmallPool() *Pool {
	p := NewPool(1 << 40)
	p.packMax = mib + 5*kib
	p.batchMax = 2 * extentSize
	p.readPause = 0
	return p
}

// site is a repository in memory, and the content that its backups must have.
type site struct {
	*Repository
	t       testing.TB
	mem     *buckettest.Memory
	rng     *rand.Rand
	ids     int
	content map[Ref]*volume
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func newSite(t testing.TB) *site {
	s := &site{t: t, mem: buckettest.NewMemory(), rng: rand.New(rand.NewPCG(1, 2)), content: map[Ref]*volume{}}
	s.Repository = must(Open(t.Context(), s.mem, Options{Key: testKey, Pool: smallPool(), Create: true}))
	return s
}

// clone returns a copy with a history of its own.
func (s *site) clone() *site {
	c := *s
	c.mem = s.mem.Clone()
	c.content = maps.Clone(s.content)
	c.Repository = s.through(c.mem)
	s.dropCache()
	return &c
}

func (s *site) through(b bucket.Bucket) *Repository {
	r := *s.Repository
	r.bucket = b
	return &r
}

func (s *site) dropCache() {
	c := &s.pool.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries = nil
	c.size = 0
}

func (s *site) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) expect(err, want error, texts ...string) {
	s.t.Helper()
	if !errors.Is(err, want) || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(err.Error(), text) }) {
		s.t.Fatalf("got %v, want %v with %q", err, want, texts)
	}
}

func (s *site) nextID() string { return fmt.Sprintf("20260101-%06d-abcdef", s.ids+1) }

// spec takes a snapshot for a new backup. Its base has the content of the parent, if there is one.
func (s *site) spec(cluster string, v *volume, parent Ref) BackupSpec {
	ref := Ref{cluster, family, s.nextID()}
	snapshot := v.snapshot()
	s.ids++
	s.content[ref] = snapshot
	spec := BackupSpec{Snapshot: snapshot, Backup: Backup{
		Ref: ref, Volume: "payroll", Snapshot: "nightly", Size: v.size, LogicalBlock: 512, Parent: parent,
		Taken: time.Date(2026, 1, 1, 0, 0, s.ids, 0, time.UTC), Group: []Member{{"payroll", family}},
	}}
	if base := s.content[parent]; base != nil {
		spec.Base = base
	}
	return spec
}

func runBackup(ctx context.Context, r *Repository, spec BackupSpec, p *Progress) (Backup, error) {
	plan, err := r.PlanBackup(ctx, spec)
	if err != nil {
		return Backup{}, err
	}
	results := map[uint32][]byte{}
	for _, slice := range plan.Slices {
		if results[slice.Slice], err = r.BackupSlice(ctx, spec, plan.State, slice.Slice, p); err != nil {
			return Backup{}, err
		}
	}
	return r.FinishBackup(ctx, spec, plan.State, results)
}

func runRestore(ctx context.Context, r *Repository, spec RestoreSpec) error {
	plan, err := r.PlanRestore(ctx, spec)
	for _, slice := range plan.Slices {
		err = errors.Join(err, r.RestoreSlice(ctx, spec, slice.Slice, nil))
	}
	return err
}

func (s *site) run(spec BackupSpec) Backup {
	s.t.Helper()
	b, err := runBackup(s.t.Context(), s.Repository, spec, nil)
	s.check(err)
	return b
}

func (s *site) backup(v *volume, parent Ref) Backup {
	s.t.Helper()
	return s.run(s.spec(clusterA, v, parent))
}

func (s *site) verify(spec VerifySpec) error {
	plan, err := s.PlanVerify(s.t.Context(), spec)
	for _, slice := range plan.Slices {
		err = errors.Join(err, s.VerifySlice(s.t.Context(), spec, slice.Slice, nil))
	}
	return err
}

func (s *site) pruneSpec(cluster string, refs ...Ref) PruneSpec {
	spec := PruneSpec{Cluster: cluster, Family: family, Before: s.nextID()}
	for _, ref := range refs {
		spec.Delete = append(spec.Delete, ref.ID)
	}
	return spec
}

func (s *site) prune(cluster string, refs ...Ref) PruneResult {
	s.t.Helper()
	result, err := s.Prune(s.t.Context(), s.pruneSpec(cluster, refs...), nil)
	s.check(err)
	return result
}

func (s *site) existing() []Ref {
	s.t.Helper()
	found, err := s.Scan(s.t.Context(), ScanSpec{})
	s.check(err)
	var refs []Ref
	for _, b := range found.Backups {
		refs = append(refs, b.Ref)
	}
	return refs
}

// names returns the names of the objects that contain part.
func (s *site) names(part string) []string {
	return slices.DeleteFunc(s.mem.Names(), func(name string) bool { return !strings.Contains(name, part) })
}

func (s *site) flip(name string, offset int) {
	object := s.mem.Object(name)
	object[(offset+len(object))%len(object)] ^= 1
	s.mem.SetObject(name, object)
}

// alone removes the copy of an object, if it has one, and returns its name.
func (s *site) alone(name string) string {
	s.mem.SetObject(name+copySuffix, nil)
	return name
}

// originals is names without the copies.
func (s *site) originals(part string) []string {
	return slices.DeleteFunc(s.names(part), func(name string) bool { return strings.HasSuffix(name, copySuffix) })
}

// dataEnd returns the size of an object without the hashes at the end of a pack.
func (s *site) dataEnd(name string) int {
	end := len(s.mem.Object(name))
	for _, l := range must(s.listManifests(s.t.Context(), clusterA, family)) {
		m := must(s.manifest(s.t.Context(), l.Ref))
		for _, ref := range m.Slices {
			for p := range must(s.readIndex(s.t.Context(), m, ref.Slice)).packUse() {
				if p.Name == name && p.Hashes != 0 {
					end = int(p.Hashes)
				}
			}
		}
	}
	return end
}

// checkRestores checks that a backup restores to its content, and allocates no block of zeroes.
func (s *site) checkRestores(ref Ref) {
	s.t.Helper()
	want := s.content[ref]
	got := newVolume(padded(want.size)) // the padding must be zeroes too
	if err := errors.Join(runRestore(s.t.Context(), s.Repository, RestoreSpec{Backup: ref, To: got, Size: got.size}), got.diff(want)); err != nil {
		s.t.Fatalf("restore %v: %v", ref, err)
	}
	if len(got.blocks) != want.dataBlocks() {
		s.t.Fatalf("restore %v allocates %d blocks, want %d", ref, len(got.blocks), want.dataBlocks())
	}
}

// checkAll checks that the given backups exist, and that all that exist restore.
func (s *site) checkAll(wanted ...Ref) []Ref {
	s.t.Helper()
	refs := s.existing()
	for _, ref := range wanted {
		if !slices.Contains(refs, ref) {
			s.t.Fatalf("%v does not exist", ref)
		}
	}
	for _, ref := range refs {
		s.checkRestores(ref)
	}
	return refs
}

// checkTidy checks that a cluster has exactly the objects that existing backups refer to, and one prune record.
func (s *site) checkTidy(cluster string) {
	s.t.Helper()
	want := map[string]bool{}
	for _, ref := range s.existing() {
		m := must(s.readManifest(s.t.Context(), ref, stamp{}))
		want[ref.manifestName()] = true
		want[ref.manifestName()+copySuffix] = true
		for _, slice := range m.Slices {
			_, layers, err := s.readLayers(s.t.Context(), m, slice.Slice)
			s.check(err)
			for _, l := range layers {
				want[l.Index] = true
				want[l.Index+copySuffix] = true
				for _, p := range must(s.readIndexObject(s.t.Context(), l.indexRef, slice.Slice)).Packs {
					want[p.Name] = true
				}
			}
		}
	}
	extra := slices.DeleteFunc(s.names(cluster+"/"), func(name string) bool { return want[name] })
	if len(extra) != 1 || !strings.Contains(extra[0], "/state/pruned/") {
		s.t.Fatalf("cluster %s has these objects that no backup refers to: %q", cluster, extra)
	}
}

// attempt is a step that makes only as many bucket calls as it is allowed, like a worker that stalls.
type attempt struct {
	bucket.Bucket
	calls chan chan struct{}
	done  chan struct{}
	err   error
}

func (s *site) start(step func(ctx context.Context, r *Repository) error) *attempt {
	a := &attempt{Bucket: s.mem, calls: make(chan chan struct{}), done: make(chan struct{})}
	r := s.through(a)
	ctx := s.t.Context()
	go func() {
		defer close(a.done)
		a.err = step(ctx, r)
	}()
	return a
}

// advance lets up to n calls happen, one at a time, and reports whether the step has ended.
func (a *attempt) advance(n int) bool {
	for range n {
		select {
		case ended := <-a.calls:
			<-ended
		case <-a.done:
			return true
		}
	}
	return false
}

func (a *attempt) finish() error {
	a.advance(1 << 30)
	return a.err
}

func (a *attempt) turn(ctx context.Context) (end func()) {
	ended := make(chan struct{})
	select {
	case a.calls <- ended:
	case <-ctx.Done():
	}
	return func() { close(ended) }
}

func (a *attempt) Put(ctx context.Context, name string, data []byte) error {
	defer a.turn(ctx)()
	return a.Bucket.Put(ctx, name, data)
}

func (a *attempt) Create(ctx context.Context, name string, data []byte) error {
	defer a.turn(ctx)()
	return a.Bucket.Create(ctx, name, data)
}

func (a *attempt) Get(ctx context.Context, dst []byte, name string, offset, length int64) ([]byte, error) {
	defer a.turn(ctx)()
	return a.Bucket.Get(ctx, dst, name, offset, length)
}

func (a *attempt) List(ctx context.Context, dir string, recursive bool, f func(bucket.Object) error) error {
	defer a.turn(ctx)()
	return a.Bucket.List(ctx, dir, recursive, f)
}

func (a *attempt) ListAfter(ctx context.Context, dir, after string, f func(bucket.Object) error) error {
	defer a.turn(ctx)()
	return a.Bucket.ListAfter(ctx, dir, after, f)
}

func (a *attempt) Delete(ctx context.Context, name string) error {
	defer a.turn(ctx)()
	return a.Bucket.Delete(ctx, name)
}

var errInjected = errors.New("injected fault")

// faults are the outcomes of a failed call: no effect, a lost response, and a late effect.
var faults = []buckettest.Fault{{Err: errInjected}, {Err: errInjected, After: true}, {Err: errInjected, Late: true}}

// failFrom makes all calls from the nth fail, as if the worker died there. The result ends that, and reports whether
// there were n calls.
func (s *site) failFrom(n int, fault buckettest.Fault) (stop func() bool) {
	var mu sync.Mutex
	s.mem.SetHook(func(buckettest.Call) buckettest.Fault {
		mu.Lock()
		defer mu.Unlock()
		n--
		if n > 0 {
			return buckettest.Fault{}
		}
		return fault
	})
	return func() bool {
		s.mem.SetHook(nil)
		return n <= 0
	}
}

// refuse makes the calls of some kinds fail.
func (s *site) refuse(refused func(buckettest.Call) bool, err error) {
	s.mem.SetHook(func(c buckettest.Call) buckettest.Fault {
		if refused(c) {
			return buckettest.Fault{Err: err}
		}
		return buckettest.Fault{}
	})
}
