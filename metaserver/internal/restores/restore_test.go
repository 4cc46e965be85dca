package restores

import (
	"context"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const target = "iqn.2026-01.com.example:t"

// last returns the error among the results of a call.
func last(results ...any) error {
	err, _ := results[len(results)-1].(error)
	return err
}

// slow keeps a test out of "make test", and otherwise runs it in parallel.
func slow(t *testing.T) {
	t.Helper()
	testenv.Slow(t)
	t.Parallel()
}

func (s *site) deleteVolume(name string, now bool) error {
	return last(s.active().cat.Trash.Delete(s.t.Context(), catalog.DeleteRequest{Name: name, Now: now, WithSnapshots: true}))
}

// untouchable checks that no call uses or changes a volume.
func (s *site) untouchable(name, why string) {
	s.t.Helper()
	ctx := s.t.Context()
	cat := s.active().cat
	v := s.volume(name)
	_, _ = cat.Targets.Create(ctx, target, "") // it may exist
	for _, err := range []error{
		cat.Clones.Imports.Finish(ctx, v.ID), cat.Clones.Imports.Write(ctx, v.ID, nil), last(cat.Clones.Imports.Grant(v.ID)),
		last(cat.Volumes.Resize(ctx, name, 64*chunk)), last(cat.Volumes.Rename(ctx, name, "other")), last(cat.Clones.Flatten(ctx, name, false, nil)),
		last(cat.Snapshots.Create(ctx, &snapshots.CreateRequest{Volumes: []string{name}, Name: "s"})), last(cat.Targets.MapLUN(ctx, target, 7, name, catalog.MapOptions{})),
	} {
		s.refused(err, why)
	}
	s.must(last(cat.Volumes.Accept(ctx, name)))
	// This is hidden state: see metaserver/DESIGN.md.
	if state := s.volume(name).Clone; state.Work.Kind != snapshots.WorkImport || state.Failure == "" || state.Inbound.Kind == "" {
		s.t.Fatalf("%s is not stored as a failed import: %+v", name, state)
	}
}

func TestRestore(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		a, _ := twoSites(t)
		id, want := a.backup("db", "log")
		a.refused(last(a.restore(id, Request{})), `"db" already exists`)
		a.refused(last(a.restore(id, Request{Names: []string{"one"}})), "one name for each volume")
		a.refused(last(a.restore(id, Request{Names: []string{"x", "x"}})), "twice")
		a.refused(last(a.restore(id, Request{Suffix: "2", KeepIdentity: true})), "has the same identity")

		stalled := a.stall(4)
		j, err := a.restore(id, Request{Suffix: "2"})
		a.must(err)
		stalled()
		a.untouchable("db2", "is being restored")
		a.untouchable("log2", "is being restored")

		// All data is written, but a copyset has not confirmed the fence.
		a.hook.Store(nil)
		a.before.Store(new(func(int64) bool {
			if now := a.term.o.Jobs.Job(j.GetId()); now != nil && now.Outcome != "" {
				a.data.setDown(2)
			}
			return true
		}))
		a.until("the fence", func() bool {
			now, _ := a.active().o.Jobs.Show(j.GetId())
			return strings.Contains(now.GetError(), "copyset 2")
		})
		a.untouchable("db2", "is being restored")
		a.before.Store(nil)
		a.data.setDown(0)
		j = a.await(j)
		if j.GetState() != "done" || a.volume("db2").NAA == a.volume("db").NAA {
			t.Fatalf("job %v, NAA %x", j, a.volume("db2").NAA)
		}
		a.expect(want, "db2", "log2")
	})
}

func TestRestoreIdentity(t *testing.T) {
	slow(t)
	simnet.Test(t, func(t *testing.T) {
		a, _ := twoSites(t)
		id, want := a.backup("db")
		old := a.volume("db")
		a.must(a.deleteVolume("db", false))
		a.refused(last(a.restore(id, Request{KeepIdentity: true})), "ashlar volume purge")
		a.must(last(a.active().cat.Trash.Purge(t.Context(), "db")))
		j, err := a.restore(id, Request{KeepIdentity: true})
		a.must(err)
		a.await(j)
		a.expect(want, "db")
		if a.volume("db").NAA != old.NAA || a.volume("db").Serial != old.Serial {
			t.Errorf("the identity is %x, want %x", a.volume("db").NAA, old.NAA)
		}
	})
}

// A restore that does not succeed leaves nothing behind, and its job says why.
func TestRestoreLeavesNothing(t *testing.T) {
	slow(t)
	all := func(*catalog.VolumeRecord) bool { return true }
	cases := []struct {
		disturb     func(*site, *metav1.Job)
		state, text string
	}{
		{func(s *site, j *metav1.Job) { s.must(s.active().o.Jobs.CancelJob(s.t.Context(), j.GetId())) }, "canceled", ""},
		{func(s *site, _ *metav1.Job) { s.must(s.deleteVolume("log", false)) }, "canceled", ""},
		{func(s *site, _ *metav1.Job) {
			s.must(s.active().cat.Volumes.Withhold(s.t.Context(), 1, all))
			s.hook.Store(nil)
		}, "failed", "salvage"},
		{func(s *site, _ *metav1.Job) { s.restoreMetadata(s.dump()) }, "failed", "metadata was restored"},
		{func(s *site, _ *metav1.Job) {
			s.hook.Store(new(func(context.Context, *metav1.RestoreWork) *metav1.WorkFailure {
				return &metav1.WorkFailure{Kind: metav1.FailureKind_FAILURE_KIND_DAMAGED, Text: "a pack is damaged"}
			}))
			s.failover()
		}, "failed", "a pack is damaged"},
	}
	variants(t, len(cases), func(t *testing.T, i int) {
		a, b := twoSites(t)
		id, _ := a.backup("db", "log")
		stalled := b.stall(2)
		j, err := b.restore(id, Request{})
		b.must(err)
		stalled()
		cases[i].disturb(b, j)
		j = b.await(j)
		if j.GetState() != cases[i].state || !strings.Contains(j.GetError(), cases[i].text) || len(b.volumes())+len(b.active().cat.View().Trash) > 0 {
			t.Errorf("job %v, volumes %v", j, b.volumes())
		}
	})
}

// The metadata is restored to each step of a restore whose volumes hosts have used since. They keep their data.
func TestMetadataRestoreAfterRestore(t *testing.T) {
	slow(t)
	variants(t, 16, func(t *testing.T, step int) {
		a, b := twoSites(t)
		id, _ := a.backup("db", "log")
		stalled := b.stall(2)
		j, err := b.restore(id, Request{KeepIdentity: true})
		b.must(err)
		stalled()
		dump := b.dumpAt(step)
		b.hook.Store(nil)
		b.await(j)
		b.write("db", content{0: "from a host"})
		want := b.images("db", "log")
		b.restoreMetadata(dump())
		b.await(j)
		b.expect(want, "db", "log")
	})
}

// No two grants have the same initiator and epoch, also across terms, and a volume needs only a few initiator ids.
func TestGrants(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		a, _ := twoSites(t)
		id := a.volume("db").ID
		epochs := map[layout.InitiatorID]layout.Epoch{}
		for range 2 {
			m := a.active()
			m.w.RLock()
			for i := range 1000 {
				g := m.cat.Clones.Imports.NextGrant(id, layout.AccessGeneration(1+i/300))
				if g.Epoch <= epochs[g.Initiator] || !g.Initiator.Bulk() {
					t.Errorf("%+v after epoch %d", g, epochs[g.Initiator])
				}
				epochs[g.Initiator] = g.Epoch
			}
			m.w.RUnlock()
			a.failover()
		}
		if len(epochs) != 128 {
			t.Errorf("%d initiator ids", len(epochs))
		}
	})
}
