package backups

import (
	"context"
	"fmt"
	"slices"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// wantOnlyBase checks that a volume has no snapshot other than that of a backup, which may be nil.
func (r *rig) wantOnlyBase(volume string, base *metav1.BackupWork) {
	r.t.Helper()
	r.settle()
	var have, want []string
	for _, s := range r.snapshots(volume) {
		have = append(have, s.Name)
	}
	if base != nil {
		want = append(want, base.GetBackup().GetSnapshot())
	}
	if !slices.Equal(have, want) {
		r.t.Fatalf("snapshots of %s: %v, want %v", volume, have, want)
	}
}

func TestEachBackupIsTheBaseOfTheNext(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		first := r.backup("db", "log")
		r.wantParent(first, nil, nil)
		r.failover()
		second := r.backup("db")
		r.wantParent(second, first, first)
		r.wantOnlyBase("db", second)
		r.wantOnlyBase("log", first)
		if !r.snapshots("db")[0].ForBackup {
			t.Error("the snapshot is not marked")
		}

		must(r.cat.Snapshots.Delete(r.ctx, []string{"db"}, second.GetBackup().GetSnapshot()))(t)
		r.snap(second.GetBackup().GetSnapshot(), "db") // the same name, with other content
		third := r.backup("db")
		r.wantParent(third, second, nil)

		must(r.Delete(r.ctx, &metav1.BackupSelector{Id: idOf(third)}, ""))(t)
		r.wantParent(r.backup("db"), second, nil)
		full := r.ended(must(r.Create(r.ctx, CreateRequest{Volumes: []string{"db"}, Full: true}))(t), jobs.Done)
		r.wantParent(r.workOf(full, "db"), nil, nil)

		r.settle()
		r.must(r.e.Repositories.Remove(r.ctx, repo))
		r.wantOnlyBase("log", nil)
		r.addRepository()
		r.wantParent(r.backup("log"), r.workOf(&metav1.Job{Id: 1}, "log"), nil)
	})
}

func TestExistingSnapshots(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.snap("old", "db", "log")
		r.snap("apart", "db")
		r.snap("apart", "log")
		create := func(snapshot string, volumes ...string) (*metav1.Job, error) {
			return r.Create(r.ctx, CreateRequest{Volumes: volumes, Snapshot: snapshot})
		}
		r.refused(errorOf(create("apart", "db", "log")), apierr.Precondition, "not taken together")
		r.refused(errorOf(create("none", "db")), apierr.NotFound, "db@none")
		r.refused(errorOf(create("", "db", "db")), apierr.Invalid, "twice")
		r.refused(errorOf(create("")), apierr.Invalid, "missing")
		newer := r.backup("db")
		older := r.workOf(r.ended(must(create("old", "log", "db"))(t), jobs.Done), "db")
		r.wantParent(older, newer, nil)
		r.wantParent(r.backup("db"), older, older)
		r.settle()
		if r.snapshots("db")[0].Name != "old" {
			t.Error("a user's snapshot was deleted")
		}
	})
}

func TestLostBlocks(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		salvage := func(s *snapshots.Record) {
			lost := *s
			lost.Lost = append(lost.Lost, 1)
			r.must(r.cat.Snapshots.Replace(r.ctx, []*snapshots.Record{&lost}))
		}
		first := r.backup("db")
		salvage(r.snapshots("db")[0])
		second := r.backup("db")
		r.wantParent(second, first, nil)

		r.settle()
		base := r.snapshots("db")[0]
		reached, release := r.blocking(isSlice)
		j := r.start("db")
		reached()
		salvage(base)
		release()
		r.ended(j, jobs.Failed)
		salvage(r.snap("bad", "db"))
		r.refused(errorOf(r.Create(r.ctx, CreateRequest{Volumes: []string{"db"}, Snapshot: "bad"})), apierr.Precondition, "lost blocks")
		r.wantList("", true, idOf(first), idOf(second))
	})
}

func TestJobHoldsItsSnapshots(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		first := r.backup("db")
		reached, release := r.blocking(isSlice)
		j := r.start("db")
		reached()
		for range 2 {
			r.must(r.work(r.ctx))
			if len(r.snapshots("db")) != 2 {
				t.Fatal(r.snapshots("db"))
			}
			for _, s := range r.snapshots("db") {
				r.refused(errorOf(r.cat.Snapshots.Delete(r.ctx, []string{"db"}, s.Name)), apierr.Precondition, fmt.Sprint("ashlar backup cancel ", j.GetId()))
			}
			r.refused(errorOf(r.cat.Trash.Delete(r.ctx, catalog.DeleteRequest{Name: "db", Now: true})), apierr.Precondition, fmt.Sprint("backup job ", j.GetId()))
			r.failover()
		}
		must(r.cat.Snapshots.ForceDelete(r.ctx, []string{"db"}, r.snapshots("db")[1].Name))(t)
		release()
		r.ended(j, jobs.Failed)
		r.wantOnlyBase("db", first)
		must(r.cat.Trash.Delete(r.ctx, catalog.DeleteRequest{Name: "db"}))(t) // the base is no reason to refuse
	})
}

func TestUnfinishedGroupsAreDeleted(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		first := r.backup("db", "log")
		r.failing(metav1.FailureKind_FAILURE_KIND_PERMANENT, isFinishOf("log"))
		r.ended(r.start("db", "log"), jobs.Failed)
		r.wantList("", true, idOf(first))
		r.wantOnlyBase("db", first)

		reached, _ := r.blocking(isFinishOf("log"))
		j := r.start("db", "log")
		reached()
		r.await("the manifest of db", func() bool { return slices.Contains(r.manifests(), j.GetBackup()) })
		r.wantList("", true, idOf(first))
		r.must(r.e.CancelJob(r.ctx, j.GetId()))
		r.ended(j, jobs.Canceled)
		r.wantOnlyBase("db", first)
		if have := r.manifests(); !slices.Equal(have, []string{idOf(first), idOf(first)}) || r.actions() != "finished failed canceled" {
			t.Error(have, r.actions())
		}
		r.setHook(nil)
		r.wantParent(r.backup("db"), first, first)
	})
}

func TestWrongResultIsNoBackup(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.setHook(func(_ context.Context, a *metav1.Assignment) (*metav1.WorkResult, *metav1.WorkFailure) {
			if isFinishOf("db")(a) {
				return &metav1.WorkResult{}, nil
			}
			return nil, nil
		})
		r.ended(r.start("db"), jobs.Failed)
		r.wantList("", false)
	})
}

func TestRetriedCall(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		// The snapshot of a call that the end of its term has interrupted.
		must(r.cat.Snapshots.Create(r.ctx, &snapshots.CreateRequest{Volumes: []string{"db"}, Name: "left", Call: "lost", ForBackup: true}))(t)
		r.failover()
		r.wantOnlyBase("db", nil)
		var ids []uint64
		for range 2 {
			j := must(r.Create(metastore.WithRequest(r.ctx, "call"), CreateRequest{Volumes: []string{"db"}, Call: "call"}))(t)
			ids = append(ids, r.ended(j, jobs.Done).GetId())
			r.failover()
		}
		if ids[0] != ids[1] || len(r.ids("", true)) != 1 {
			t.Error(ids, r.ids("", false))
		}
	})
}

func TestQueuedBackups(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		_, release := r.blocking(isSlice)
		var queued []*metav1.Job
		for range queuedMax {
			queued = append(queued, r.start("db"))
		}
		r.refused(errorOf(r.Create(r.ctx, CreateRequest{Volumes: []string{"db"}})), apierr.Exhausted, "unfinished backups")
		release()
		var last *metav1.BackupWork
		for _, j := range queued {
			w := r.workOf(r.ended(j, jobs.Done), "db")
			r.wantParent(w, last, last)
			last = w
		}
		r.wantOnlyBase("db", last)
	})
}

func TestLargestGroup(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		names := []string{"db", "log"}
		for len(names) < volumesMax {
			names = append(names, r.volume(fmt.Sprint("v", len(names))).Name)
		}
		id := idOf(r.backup(names...))
		r.ended(must(r.Delete(r.ctx, &metav1.BackupSelector{Id: id}, ""))(t), jobs.Done)
		r.wantOnlyBase("v63", nil)
		if len(r.manifests()) > 0 {
			t.Error(r.manifests())
		}
	})
}

func TestOrigin(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		own := r.backup("db")
		db := r.named("db")
		promote := func(name string) *metav1.BackupWork {
			ref := Ref{otherCluster, Family(db), r.plant(otherCluster, r.now(), "db")}
			s := r.snap(name, "db")
			r.must(r.update(r.ctx, func(x *metastore.Tx) error {
				r.RecordOrigin(x, db.ID, Match{Repository: repoID, Backup: ref, Cut: s.Cut})
				return nil
			}))
			r.mu.RLock()
			defer r.mu.RUnlock()
			if m := r.Matches(db.ID); m[0].Backup != ref || m[0].Cut != s.Cut {
				t.Fatal(m)
			}
			return &metav1.BackupWork{Backup: &metav1.VolumeBackup{Ref: ref.Message()}, Snapshot: must(r.readable(s.Version(), "db"))(t)}
		}
		origin := promote("first")
		r.failover()
		next := r.backup("db")
		r.wantParent(next, origin, origin)
		last := r.backup("db")
		r.wantParent(last, next, next)
		if own.GetBackup().GetOrigin() != nil || RefOf(last.GetBackup().GetOrigin()) != RefOf(origin.GetBackup().GetRef()) {
			t.Error(own, last)
		}
	})
}
