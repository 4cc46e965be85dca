package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// rig has one term after the other, over one copyset that notes its requests. It begins with the snapshot a@s.
type rig struct {
	*Catalog
	Space
	t     *testing.T
	etcd  *clientv3.Client
	terms int
	stop  func()
	mu    sync.Mutex
	// failing is the beginning of the requests that fail. done are the others.
	failing string
	done    []string
	// copysets is the number of copysets for new volumes beyond the first. restore makes the next term settle.
	copysets int
	restore  bool
	held     heldData
	// free is the free space of each disk, or nil if there is plenty.
	free atomic.Pointer[uint64]
	// overcommit is the pool's limit, as a multiple of the size of the volume a.
	overcommit float64
	// frozen makes the next term neither reconcile volumes nor advance their clones, rollbacks and flattens.
	frozen bool
	// salvaging and diskFull apply to all copysets.
	salvaging, diskFull atomic.Bool
	// roomy means that no disk is nearly full, so the trash is not purged for space.
	roomy atomic.Bool
}

func newRig(t *testing.T) *rig {
	r := &rig{t: t, etcd: testetcd.New(t, "10.0.0.250:2379").Client(), stop: func() {}}
	t.Cleanup(func() { r.stop() })
	r.term()
	_, err := r.Volumes.Create(t.Context(), VolumeSpec{Name: "a", Geometry: placement.Geometry{Size: 4 << 20}})
	r.must(errors.Join(err, r.take("a", "s")))
	r.requests()
	return r
}

// term ends the present term, and begins the next one.
func (r *rig) term() {
	r.stop()
	r.terms++
	ctx, cancel := context.WithCancel(context.Background())
	key := fmt.Sprint("/", r.t.Name(), "/election/", r.terms)
	put, err := r.etcd.Put(ctx, key, "")
	r.must(err)
	store, err := metastore.Open(ctx, metastore.Options{
		Etcd: etcdclient.Of(r.etcd), Prefix: "/" + r.t.Name(), ElectionKey: key, Revision: put.Header.Revision, Valid: func() bool { return true },
	})
	r.must(err)
	cat, err := Open(ctx, Options{
		Store: store, Log: zap.NewNop(), Space: r, Raiser: r, Copysets: r, Revision: put.Header.Revision, TrashKeep: time.Hour, Replicas: r,
		Topology:  unsalvaged{},
		Salvaging: func(layout.CopysetID) bool { return r.salvaging.Load() },
		Owners:    func() []string { return []string{"a", "b"} },
	})
	r.must(err)
	if r.restore {
		r.restore = false
		r.must(cat.RecoverAfterRestore(ctx, uint64(put.Header.Revision)<<layout.EraShift))
	}
	var wg sync.WaitGroup
	wg.Go(func() { _ = cat.Run(ctx) })
	wg.Go(func() { _ = cat.Snapshots.Run(ctx) })
	if !r.frozen {
		wg.Go(func() { _ = cat.Clones.Run(ctx, r) })
		wg.Go(func() { _ = cat.Reconciler.Run(ctx) })
	}
	r.Catalog, r.stop = cat, func() { cancel(); wg.Wait() }
}

func (r *rig) Candidates(string) (rooms []placement.Candidate, known bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id := range 1 + r.copysets {
		rooms = append(rooms, placement.Candidate{ID: layout.CopysetID(1 + id), Free: 1, Live: true})
	}
	return rooms, true
}
func (r *rig) Holding(layout.VolumeID) []layout.CopysetID                        { return nil }
func (r *rig) Overcommit(string) (float64, uint64)                               { return r.overcommit, 4 << 20 }
func (r *rig) LastVolume() layout.VolumeID                                       { return 0 }
func (r *rig) Stored(layout.VolumeID, []layout.CopysetID) (content, kept uint64) { return 1, 0 }

func (r *rig) FullDisk([]layout.CopysetID) layout.ChunkserverID {
	if r.diskFull.Load() {
		return 1
	}
	return 0
}

// Shortage says that each copyset is on a disk of its own, with the space in free.
func (r *rig) Shortage(more map[layout.CopysetID]uint64) placement.Shortage {
	for id, bytes := range more {
		if free := r.free.Load(); free != nil && bytes > *free {
			return placement.Shortage{Disk: layout.ChunkserverID(id), Need: bytes, Free: *free}
		}
	}
	return placement.Shortage{}
}

func (r *rig) Excess(more map[layout.CopysetID]uint64) placement.Shortage { return r.Shortage(more) }

func (r *rig) Held(layout.VolumeID, []layout.CopysetID) placement.DiskBytes {
	return placement.DiskBytes{1: 1}
}

func (r *rig) ask(format string, args ...any) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	text := fmt.Sprintf(format, args...)
	if r.failing != "" && strings.HasPrefix(text, r.failing) {
		return cmp.Or(r.held.refusal, errors.New("it fails"))
	}
	r.done = append(r.done, text)
	return nil
}

func (r *rig) RaiseAccess(_ context.Context, _ layout.CopysetID, v layout.VolumeID, a layout.AccessGeneration) (layout.AccessGeneration, error) {
	return a, r.ask("raise %d to %d", v, a)
}

func (r *rig) DeleteVolume(_ context.Context, _ layout.CopysetID, v layout.VolumeID) error {
	return r.ask("delete %d", v)
}

func (r *rig) Step(_ context.Context, _ layout.CopysetID, step cut.Step, n uint64, v []layout.VolumeID) error {
	r.mu.Lock()
	last := r.held.inv[v[0]][1].Last
	r.mu.Unlock()
	if step == cut.Hold && n <= last {
		return &snapshots.UsedError{Last: last}
	}
	return r.ask("%s %d@%d", []string{"", "wake", "hold", "keep", "drop"}[step], v[0], n)
}

func (r *rig) Rebase(_ context.Context, _ layout.CopysetID, v layout.VolumeID, n uint64, b layout.Base) error {
	return r.ask("rebase %d as %d to %d@%d", v, n, b.Volume, b.Version)
}

func (r *rig) Detach(_ context.Context, _ layout.CopysetID, v layout.VolumeID, n uint64) error {
	return r.ask("detach %d of %d", v, n)
}

func (r *rig) Fill(_ context.Context, e layout.Extent) error {
	return r.ask("fill %d+%d", e.Offset>>10, e.Length>>10)
}

func (r *rig) Write(_ context.Context, w *snapshots.ChunkWrite) error {
	if w.Data == nil {
		return r.ask("zero %d+%d", w.Offset, w.Length)
	}
	return r.ask("write %d under %d", w.Offset, w.Access)
}

// Diff says that a base has data in its first and third MiB.
func (r *rig) Diff(_ context.Context, _, to snapshots.Version, _ int64) ([]snapshots.Range, int64, error) {
	return []snapshots.Range{
		{Offset: 4096, Length: 4096, Data: true}, {Offset: 16 << 10, Length: 4096, Data: true}, {Offset: 2 << 20, Length: 1 << 20, Data: true},
	}, to.Map.Size, nil
}

func (r *rig) fail(prefix string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failing = prefix
}

// requests returns the requests since the last call.
func (r *rig) requests() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	done := r.done
	r.done = nil
	return done
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// refused returns a check of a call's results.
func (r *rig) refused(text string) func(...any) {
	return func(results ...any) {
		r.t.Helper()
		if err, _ := results[len(results)-1].(error); err == nil || !strings.Contains(err.Error(), text) {
			r.t.Errorf("%v, want a refusal with %q", err, text)
		}
	}
}

func (r *rig) take(volume, name string) error {
	_, err := r.Snapshots.Create(r.t.Context(), &snapshots.CreateRequest{Volumes: []string{volume}, Name: name})
	return err
}

func (r *rig) clone(ctx context.Context, volume, name string) error {
	_, err := r.Clones.Clone(metastore.WithRequest(ctx, name), &snapshots.CloneRequest{Volume: volume, Snapshot: "s", Name: name, Call: name})
	return err
}

func (r *rig) rollback(ctx context.Context, call string) error {
	q := rollbackTo("a", "s")
	q.Call = call
	_, err := r.Clones.Rollback(metastore.WithRequest(ctx, call), q)
	return err
}

func (r *rig) volume(name string) *VolumeRecord {
	all := r.View().Volumes
	return all[slices.IndexFunc(all, func(v *VolumeRecord) bool { return v.Name == name })]
}

func (r *rig) until(holds func() bool) {
	r.t.Helper()
	details := func() string { return fmt.Sprintf("requests: %q", r.requests()) }
	testenv.Poll{Every: 5 * time.Millisecond, Details: details}.Eventually(r.t, "a condition", holds)
}

// stuck runs a call until its work fails at a request, and ends the call.
func (r *rig) stuck(request string, call func(context.Context) error) {
	r.fail(request)
	ctx, cancel := context.WithCancel(r.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { _ = call(ctx) })
	r.until(func() bool { return len(r.Clones.Errors()) > 0 })
	cancel()
	wg.Wait()
}

func (r *rig) asked(want ...string) {
	r.t.Helper()
	if got := r.requests(); !slices.Equal(got, want) {
		r.t.Errorf("requests %q, want %q", got, want)
	}
}

// TestCloneInTheNextTerm: a clone that some copyset does not know can not be used, and its snapshot stays. The next term finishes it.
func TestCloneInTheNextTerm(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx := t.Context()
		r.fail("keep")
		r.refused("nothing was changed: copyset 1")(r.clone(ctx, "a", "b"))
		r.stuck("rebase", func(ctx context.Context) error { return r.clone(ctx, "a", "b") })
		r.term()
		_, err := r.Targets.Create(ctx, "iqn.2026-12.dev.ashlar:t", "")
		r.must(err)
		inProgress := r.refused("is in progress")
		inProgress(r.Targets.MapLUN(ctx, "iqn.2026-12.dev.ashlar:t", 0, "b", MapOptions{}))
		inProgress(r.Volumes.Resize(ctx, "b", 1<<30))
		inProgress(r.take("b", "s"))
		inProgress(r.Snapshots.Delete(ctx, []string{"a"}, "s"))
		inProgress(r.Trash.Delete(ctx, DeleteRequest{Name: "a", WithSnapshots: true, Now: true}))
		r.fail("")
		r.must(r.clone(ctx, "a", "b"))
		r.asked("keep 1@1", "rebase 2 as 2 to 1@1")
		if a, b := r.volume("a"), r.volume("b"); a.NAA == b.NAA || a.Size != b.Size || b.Clone.Origin.Name != "a@s" {
			t.Errorf("%+v is no clone of %+v", b, a)
		}
		_, err = r.Trash.Delete(ctx, DeleteRequest{Name: "a", WithSnapshots: true, Now: true})
		r.must(err)
		if !r.View().Snapshots[1].Gone {
			t.Error("the deleted volume is not known as a base")
		}
	})
}

// TestRollbackOrder: the fence comes before the snapshot, and that before the change. A new term does each of them once.
func TestRollbackOrder(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx := t.Context()
		_, err := r.Volumes.Resize(ctx, "a", 1<<30)
		r.must(err)
		r.stuck("raise", func(ctx context.Context) error { return r.rollback(ctx, "one") })
		r.asked("keep 1@1")
		r.stop() // otherwise this term could raise the generation too, and end before it records that
		r.fail("rebase")
		r.term()
		r.until(func() bool { return r.volume("a").Clone.Work.Decided })
		r.refused("is in progress")(r.Volumes.Rename(ctx, "a", "b"))
		r.refused("is in progress")(r.rollback(ctx, "two"))
		r.term()
		r.fail("")
		r.must(errors.Join(r.rollback(ctx, "one"), r.rollback(ctx, "one")))
		r.asked("raise 1 to 2", "wake 1@3", "hold 1@3", "keep 1@3", "rebase 1 as 4 to 1@1")
		if v := r.volume("a"); v.Size != 4<<20 || v.Clone.Rollbacks != 1 || v.Rights != 2 || !strings.HasPrefix(v.Clone.Before, "before-rollback-") {
			t.Errorf("%+v", v)
		}
		r.fail("hold")
		r.refused("aborted, and the volume is unchanged")(r.rollback(ctx, "three"))
		if s := r.volume("a").Clone; s.Rollbacks != 1 || s.Work.Kind != "" {
			t.Errorf("%+v", s)
		}
	})
}

// TestFlatten: the base ends only after all its data are filled, and a snapshot from before keeps it.
func TestFlatten(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx := t.Context()
		r.must(errors.Join(r.clone(ctx, "a", "b"), r.take("b", "s")))
		r.requests()
		r.stuck("fill 2048", func(ctx context.Context) error { _, err := r.Clones.Flatten(ctx, "b", false, nil); return err })
		r.term()
		r.fail("")
		r.until(func() bool { return r.volume("b").Clone.Work.Kind == "" })
		got := r.requests()
		if last := len(got) - 1; got[last] != "detach 2 of 2" || !slices.Equal(slices.Compact(slices.Sorted(slices.Values(got[:last]))), []string{"fill 2048+1024", "fill 4+16"}) {
			t.Errorf("requests %q", got)
		}
		if len(r.volume("b").Clone.Bases()) > 0 || r.View().Snapshots[1].Bases != 1 {
			t.Error("the volume has a base, or its snapshot has none")
		}
		_, err := r.Snapshots.Delete(ctx, []string{"b"}, "s")
		r.must(err)
		r.until(func() bool { return r.View().Snapshots[1].Bases == 0 })
	})
}

// TestCloneLimits: the depth, and deleted snapshots that count while clones need them.
func TestCloneLimits(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx := t.Context()
		last := "a"
		for i := range snapshots.CloneDepthMax {
			r.must(errors.Join(r.clone(ctx, last, fmt.Sprint("c", i)), r.take(fmt.Sprint("c", i), "s")))
			last = fmt.Sprint("c", i)
		}
		r.refused("ashlar volume flatten c7")(r.clone(ctx, last, "deep"))
		_, err := r.Snapshots.Delete(ctx, []string{"a"}, "s")
		r.must(err)
		for i := range 254 {
			r.must(r.take("a", fmt.Sprint("s", i)))
		}
		r.must(r.take("a", "s"))
		r.refused("clones keep 1 deleted")(r.take("a", "more"))
		r.refused("preserves the current content before a rollback")(r.rollback(ctx, "one"))
	})
}

// TestImport: no host gets the volume before the end, and no write is taken after it.
func TestImport(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx := t.Context()
		v, err := r.Volumes.Create(ctx, VolumeSpec{Name: "b", Geometry: placement.Geometry{Size: 8<<10 + 512}, Import: true})
		r.must(err)
		block := make([]byte, layout.BlockSize)
		piece := func(at int64) []snapshots.ImportPiece {
			return []snapshots.ImportPiece{{Offset: at, Data: block, CRCs: []uint32{layout.CRC(block)}}}
		}
		r.must(r.Clones.Imports.Write(ctx, v.ID, piece(8<<10)))
		r.refused("cannot write 4096 bytes at offset 12288")(r.Clones.Imports.Write(ctx, v.ID, piece(12<<10)))
		r.refused("corrupted in transit")(r.Clones.Imports.Write(ctx, v.ID, []snapshots.ImportPiece{{Data: block, CRCs: []uint32{1}}}))
		r.refused("has not finished")(r.take("b", "s"))
		r.refused("is not being imported")(r.Clones.Imports.Write(ctx, 1, piece(0)))
		r.must(errors.Join(r.Clones.Imports.Finish(ctx, v.ID), r.Clones.Imports.Finish(ctx, v.ID)))
		r.refused("is not being imported")(r.Clones.Imports.Write(ctx, v.ID, piece(0)))
		r.until(func() bool {
			all, err := r.Access.AwaitRaised(ctx, v.ID)
			r.must(err)
			return all
		})
		r.asked("write 8192 under 1", "drop 2@1", "raise 2 to 2")
	})
}

// rollbackTo returns the request to roll an unused volume back to one of its snapshots.
func rollbackTo(volume, snapshot string) *snapshots.RollbackRequest {
	return &snapshots.RollbackRequest{
		Volumes: []snapshots.RollbackVolume{{Name: volume, Snapshot: snapshot}},
		Unused:  func(context.Context, []layout.VolumeID, []string) error { return nil },
	}
}
