package restores

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// following returns two sites, of which the second has applied a backup of db and log.
func following(t *testing.T) (a, b *site) {
	a, b = twoSites(t)
	id, _ := a.backup("db", "log")
	b.must(b.create(CreateRequest{}))
	b.applied("db", id)
	return a, b
}

// polled waits until the site has polled a few more times.
func (s *site) polled() {
	n := s.scans.Load()
	s.until("polls", func() bool { return s.scans.Load() > n+4 })
}

func (s *site) rollback(volume, snapshot string) {
	s.must(last(s.active().cat.Clones.Rollback(s.t.Context(), &snapshots.RollbackRequest{
		Volumes: []snapshots.RollbackVolume{{Name: volume, Snapshot: snapshot}},
		Unused:  func(context.Context, []layout.VolumeID, []string) error { return nil },
	})))
}

func TestStandby(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		a, b := following(t)
		ctx := t.Context()
		b.untouchable("db", "is a standby volume")
		b.refused(b.deleteVolume("db", true), "ashlar standby delete db,log")
		own := b.snapshotNames("db")[0]
		b.refused(last(b.active().cat.Snapshots.ForceDelete(ctx, []string{"db"}, own)), "belongs to a standby")
		b.refused(last(b.active().cat.Clones.Clone(ctx, &snapshots.CloneRequest{Volume: "db", Snapshot: own, Name: "c"})), "ashlar standby test")
		b.refused(last(b.promote("db")), "ashlar standby promote db,log")
		if b.volume("db").NAA != a.volume("db").NAA {
			t.Error("the standby volume has another identity")
		}
		drill := a.images("db", "log")
		b.must(last(b.active().Test(ctx, []string{"db", "log"}, "-t", "")))

		written := b.written.Load()
		a.write("db", content{1: "changed", 2: ""})
		id, want := a.backup("db", "log")
		b.applied("db", id)
		b.until("one snapshot", func() bool { return slices.Equal(b.snapshotNames("db"), []string{"standby-" + id}) })
		if n, clones := b.written.Load()-written, b.standby("db").GetClones(); n != 2 || len(clones) != 2 {
			t.Errorf("wrote %d chunks, want 2; clones %v", n, clones)
		}
		b.expect(drill, "db-t", "log-t")

		b.active().stopWorker()
		b.promoted(id, want, "db", "log")
		m := b.active()
		v := b.volume("db")
		m.w.RLock()
		defer m.w.RUnlock()
		if origin, _ := m.o.Backups.Origin(v.ID); origin.Backup.ID != id || origin.Cut == 0 || len(v.Clone.Origin.Bases) > 0 {
			t.Errorf("origin %+v, bases %v", origin, v.Clone.Origin.Bases)
		}
	})
}

func TestSourceChanges(t *testing.T) {
	slow(t)
	simnet.Test(t, func(t *testing.T) {
		a, b := following(t)
		ctx := t.Context()
		cat := a.active().cat
		follow := func(names ...string) (string, []image) {
			t.Helper()
			id, want := a.backup(names...)
			b.applied("log", id)
			return id, want
		}
		a.must(last(cat.Snapshots.Create(ctx, &snapshots.CreateRequest{Volumes: []string{"db"}, Name: "small"})))
		a.must(last(cat.Volumes.Resize(ctx, "db", 8*chunk)))
		a.write("db", content{6: "beyond"})
		follow("db", "log")
		a.rollback("db", "small")
		follow("db", "log")
		a.must(last(cat.Volumes.Resize(ctx, "db", 8*chunk))) // the old data must not reappear
		a.must(last(cat.Volumes.Rename(ctx, "db", "data")))
		id, _ := follow("data", "log")

		// Neither backups of single volumes nor an incomplete group are applied.
		a.write("log", content{0: "alone"})
		a.backup("log")
		a.bucket.setEdit(func(m *metav1.VolumeBackup) bool { return m.GetVolume() == "data" })
		a.backup("data", "log")
		a.bucket.setEdit(nil)
		b.polled()
		if b.standby("data").GetApplied() != id || b.standby("data").GetError() != "" {
			t.Fatalf("%v, want backup %s", b.standby("data"), id)
		}

		a.createVolume("index")
		a.write("index", content{0: "index"})
		id, want := follow("data", "index", "log")
		b.promoted(id, want, "data", "index", "log")
	})
}

func TestGroupSplits(t *testing.T) {
	slow(t)
	simnet.Test(t, func(t *testing.T) {
		a, b := following(t)
		first := b.standby("db").GetApplied()
		log := a.images("log")
		a.bucket.setEdit(func(m *metav1.VolumeBackup) bool { m.Scheduled = true; return true })
		a.write("db", content{0: "alone"})
		id, want := a.backup("db")
		b.until("the error", func() bool {
			return strings.Contains(b.standby("db").GetError(), "standby create --repository r --volumes db")
		})
		b.refused(b.create(CreateRequest{Volumes: []string{"nothing"}}), "It has backups of: db, log")
		b.must(b.create(CreateRequest{Volumes: []string{"db"}}))
		b.applied("db", id)
		b.promoted(id, want, "db")
		b.promoted(first, log, "log")
	})
}

// A promotion in the middle of a backup that has grown a volume and added another gives the group before it.
func TestPromoteWhileGroupGrows(t *testing.T) {
	slow(t)
	simnet.Test(t, func(t *testing.T) {
		a, b := following(t)
		id := b.standby("db").GetApplied()
		want := a.images("db", "log")
		a.must(last(a.active().cat.Volumes.Resize(t.Context(), "db", 8*chunk)))
		a.write("db", content{0: "new", 6: "new", 7: "new"})
		a.createVolume("index")
		stalled := b.stall(2)
		a.backup("db", "index", "log")
		stalled()
		b.must(last(b.promote("db", "index", "log")))
		b.expect(want, "db", "log")
		if b.find("index") != nil || b.volume("db").Promotion.Backup != id {
			t.Errorf("volumes %v", b.volumes())
		}
	})
}

func TestDamagedBackup(t *testing.T) {
	slow(t)
	simnet.Test(t, func(t *testing.T) {
		a, b := following(t)
		b.hook.Store(new(func(_ context.Context, w *metav1.RestoreWork) *metav1.WorkFailure {
			_ = b.put(w, 2, "half-written") // the job may have ended
			return &metav1.WorkFailure{Kind: metav1.FailureKind_FAILURE_KIND_DAMAGED, Text: "a pack is damaged"}
		}))
		a.write("db", content{0: "damaged"})
		a.backup("db", "log")
		b.until("the error", func() bool { return strings.Contains(b.standby("db").GetError(), "a pack is damaged") })
		b.hook.Store(nil)
		id, want := a.backup("db", "log")
		b.applied("db", id)
		b.until("no error", func() bool { return b.standby("db").GetError() == "" && len(b.snapshotNames("db")) == 1 })
		b.promoted(id, want, "db", "log")
	})
}

func TestDeleteStandby(t *testing.T) {
	slow(t)
	simnet.Test(t, func(t *testing.T) {
		a, b := twoSites(t)
		b.refused(b.create(CreateRequest{}), "no backups by another cluster")
		a.backup("db", "log")
		b.createVolume("db")
		b.refused(b.create(CreateRequest{}), "ashlar volume rename db")
		b.must(b.deleteVolume("db", true))
		stalled := b.stall(1)
		b.must(b.create(CreateRequest{}))
		stalled()
		b.refused(last(b.promote("db", "log")), "has not applied its first backup")
		b.refused(last(b.active().Test(t.Context(), []string{"db"}, "-t", "")), "has been applied yet")
		b.must(b.active().Delete(t.Context(), []string{"log", "db"}, false))
		b.until("the end of the job", func() bool { return len(b.active().o.Jobs.Jobs()) == 0 })
		if len(b.volumes())+len(b.active().Standbys()) > 0 {
			t.Errorf("volumes %v", b.volumes())
		}
	})
}

func TestClonesAreLimited(t *testing.T) {
	slow(t)
	simnet.Test(t, func(t *testing.T) {
		a, b := following(t)
		for i := range testsMax {
			b.must(last(b.active().Test(t.Context(), []string{"db"}, fmt.Sprint(i), "")))
			id, _ := a.backup("db", "log")
			b.applied("db", id)
		}
		b.refused(last(b.active().Test(t.Context(), []string{"db"}, "-x", "")), "ashlar volume delete db0 --now")
		b.must(b.deleteVolume("db0", true))
		b.must(last(b.active().Test(t.Context(), []string{"db"}, "-x", "")))
	})
}

// After a planned switchover the first site has made more backups, but has no writes of its own.
func TestFailback(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		a, b := following(t)
		ctx := t.Context()
		cat := a.active().cat
		a.must(errors.Join(last(cat.Targets.Create(ctx, target, "")), last(cat.Targets.MapLUN(ctx, target, 0, "db", catalog.MapOptions{}))))
		b.must(last(b.promote("db", "log")))
		a.backup("db", "log")
		b.write("db", content{1: "at b"})
		id, want := b.backup("db", "log")
		a.refused(a.create(CreateRequest{Unused: func(context.Context, string, []string) error { return errors.New("in use") }}), "in use")
		a.must(a.create(CreateRequest{}))
		a.applied("db", id)
		a.untouchable("db", "is a standby volume")
		if n, kept := a.written.Load(), a.standby("db").GetKept(); n != 1 || len(kept) > 0 {
			t.Errorf("wrote %d chunks, want 1; kept %v", n, kept)
		}
		r, err := a.promote("db", "log")
		a.must(err)
		if !slices.Equal(r.GetUnmapped(), []string{"log"}) {
			t.Errorf("%v, want db mapped", r)
		}
		a.expect(want, "db", "log")
	})
}

func TestFailbackAfterLocalWrites(t *testing.T) {
	slow(t)
	variants(t, 3, func(t *testing.T, when int) {
		a, b := following(t)
		b.must(last(b.promote("db", "log")))
		b.write("db", content{0: "at b", 1: "at b"})
		b.backup("db", "log")
		a.write("db", content{3: "at a"})
		local := a.images("db", "log")
		q := CreateRequest{ReplaceLocal: true}
		switch when {
		case 1: // the writes are in a backup that the other site has not applied
			a.backup("db", "log")
			fallthrough
		case 0:
			a.refused(a.create(CreateRequest{}), "--replace-local")
		case 2: // a host writes between the check and the fence
			a.write("db", content{3: ""})
			v := a.volume("db")
			c, _ := v.Content().Map.Copyset(3)
			a.before.Store(new(func(int64) bool {
				_ = a.data.put(c, v.ID, snapshots.Grant{Initiator: 1, Epoch: 1, Access: v.Access}, 3, "at a") // fails after the fence
				return true
			}))
			q.ReplaceLocal = false
		}
		stalled := a.stall(1)
		a.must(a.create(q))
		stalled()
		a.checkKept(local[0])
		if len(a.standby("db").GetKept()) != 2 {
			t.Errorf("%v", a.standby("db"))
		}
		a.refused(a.active().Delete(t.Context(), []string{"db", "log"}, false), "--with-snapshots")
		a.promoted("", local, "db", "log")
	})
}

// The first site is rebuilt empty. Then the roles are swapped again and again, always in the middle of a job.
func TestSwitchovers(t *testing.T) {
	slow(t)
	simnet.Test(t, func(t *testing.T) {
		old, b := following(t)
		b.must(last(b.promote("db", "log")))
		from := b
		to := newSite(t, old.bucket, "c")
		for round := range 2*flattenDepth + 2 {
			from.write("db", content{0: fmt.Sprint("round ", round)})
			id, want := from.backup("db", "log")
			to.until("the flatten", func() bool { return to.find("db") == nil || to.volume("db").Clone.Work.Kind == "" })
			to.must(to.create(CreateRequest{Cluster: from.id, ReplaceLocal: true}))
			to.applied("db", id)
			stalled := to.stall(1)
			from.write("db", content{1: "never applied", 2: "never applied"})
			from.backup("db", "log")
			stalled()
			to.promoted(id, want, "db", "log")
			to.hook.Store(nil)
			if depth := len(to.volume("db").Clone.Origin.Bases); depth > flattenDepth {
				t.Fatalf("round %d: %d bases", round, depth)
			}
			to.until("the cleanup", func() bool { // only the snapshots with local writes add up
				return len(slices.DeleteFunc(to.snapshotNames("db"), func(name string) bool { return strings.HasPrefix(name, "before-standby-") })) == 1
			})
			from, to = to, from
		}
	})
}
