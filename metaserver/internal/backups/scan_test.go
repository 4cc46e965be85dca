package backups

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
)

func (r *rig) wantLatest(volume, id string) {
	r.t.Helper()
	if found := must(r.Resolve(r.ctx, &metav1.BackupSelector{Id: latest, Volume: volume}))(r.t); len(found) != 1 || found[0].GetRef().GetId() != id {
		r.t.Fatalf("the latest backup of %s is %v, want %s", volume, found, id)
	}
}

func TestNames(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		first := r.backup("db", "log")
		must(r.cat.Volumes.Rename(r.ctx, "db", "old"))(t)
		r.wantList("db", false, idOf(first))
		r.wantList("old", false, idOf(first))
		r.volume("db")
		r.wantLatest("db", idOf(first))
		fresh := r.backup("db")
		r.wantParent(fresh, nil, nil)
		renamed := r.backup("old")
		r.wantParent(renamed, first, first)
		r.wantLatest("db", idOf(fresh))
		r.wantList("db", false, idOf(first), idOf(fresh))

		must(r.cat.Trash.Delete(r.ctx, catalog.DeleteRequest{Name: "old", Now: true}))(t)
		r.must(r.forgetUnused(r.ctx))
		r.wantLatest("old", idOf(renamed))
		r.refused(errorOf(r.Resolve(r.ctx, &metav1.BackupSelector{Id: idOf(fresh), Volume: "log"})), apierr.NotFound, `of volume "log"`)
		r.refused(errorOf(r.Resolve(r.ctx, &metav1.BackupSelector{Id: "../x"})), apierr.NotFound, "no backup")
		r.refused(errorOf(r.Resolve(r.ctx, &metav1.BackupSelector{Id: latest})), apierr.Invalid, "name of a volume")
	})
}

func TestOtherClusters(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		a := r.plant(otherCluster, r.now().Add(-time.Hour), "db", "log")
		b := r.plant("cccc", r.now(), "db")
		r.wantList("", false)
		r.wantList("", true, a, b)
		r.wantList("log", true, a)
		r.wantLatest("log", a)
		r.refused(errorOf(r.Resolve(r.ctx, &metav1.BackupSelector{Id: latest, Volume: "db"})), apierr.Precondition, "--cluster")
		if found := must(r.Resolve(r.ctx, &metav1.BackupSelector{Id: a, Cluster: "bb"}))(t); len(found) != 2 || !found[1].GetForeign() || found[1].GetRepository() != repo {
			t.Error(found)
		}
		r.refused(errorOf(r.Delete(r.ctx, &metav1.BackupSelector{Id: a}, "")), apierr.Precondition, "only that cluster")
		r.wantParent(r.backup("db"), nil, nil)
	})
}

func TestPages(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		var want []string
		for i := range 200 {
			want = append(want, r.plant([]string{ownCluster, otherCluster}[i%2], r.now().Add(time.Duration(i-999)*time.Hour), "db", "log"))
		}
		for _, newestFirst := range []bool{false, true} {
			var have []string
			for q := (&metav1.ListBackupsRequest{Scan: true, Limit: 7, NewestFirst: newestFirst}); ; {
				page := must(r.List(r.ctx, q))(t)
				if len(page.GetBackups()) != 8 {
					t.Fatalf("a page has %d entries", len(page.GetBackups()))
				}
				for _, m := range page.GetBackups() {
					have = append(have, m.GetRef().GetId())
				}
				q.After = page.GetNext()
				if q.GetAfter() == "" {
					break
				}
			}
			if len(have) != 2*len(want) || !slices.Equal(slices.Compact(have), want) {
				t.Fatal(have)
			}
			slices.Reverse(want)
		}
		if n := r.e.Repositories.Messages()[0].GetBackups(); n != 200 {
			t.Error(n)
		}
	})
}

// TestStaleScan applies the result of a scan after one backup was deleted and pruned, and another one made.
func TestStaleScan(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		first := r.backup("db")
		var read atomic.Bool
		release := make(chan struct{})
		r.setHook(func(ctx context.Context, a *metav1.Assignment) (*metav1.WorkResult, *metav1.WorkFailure) {
			if len(a.GetSpec().GetScan().GetFamilies()) == 0 {
				return nil, nil
			}
			defer func() { read.Store(true); <-release }()
			return r.bucket.Do(ctx, a)
		})
		s, _ := r.joinScan(repo, false, false)
		r.await("the scan", read.Load)
		j := must(r.Delete(r.ctx, &metav1.BackupSelector{Id: idOf(first)}, ""))(t)
		r.wantList("", false)
		r.ended(j, jobs.Done)
		second := r.backup("db")
		close(release)
		<-s.done
		r.must(s.err)
		r.wantList("", false, idOf(second))
	})
}

func TestDeletionOutlastsFailedPrunes(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		id := idOf(r.backup("db", "log"))
		log := Family(r.named("log"))
		r.failing(metav1.FailureKind_FAILURE_KIND_DAMAGED, func(a *metav1.Assignment) bool { return a.GetSpec().GetPrune().GetFamily() == log })
		r.ended(must(r.Delete(r.ctx, &metav1.BackupSelector{Id: id}, ""))(t), jobs.Failed)
		r.wantList("", true)
		r.failover()
		r.wantList("", true)
		r.refused(errorOf(r.Delete(r.ctx, &metav1.BackupSelector{Id: id}, "")), apierr.NotFound, id)
		r.settle()
		r.setHook(nil)
		r.pass(pruneRetryMin)
		r.settle()
		r.mu.RLock()
		defer r.mu.RUnlock()
		if len(r.manifests()) > 0 || len(r.list(repo).backups) > 0 {
			t.Error(r.manifests(), r.list(repo).backups)
		}
	})
}

func TestPruneWaitsForBackups(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.backup("db")
		reached, release := r.blocking(isFinishOf("log"))
		running, queued := r.start("log"), r.start("db", "log")
		reached()
		prune := must(r.Prune(r.ctx, "", ""))(t)
		r.await("the reason", func() bool { return strings.Contains(must(r.e.Show(prune.GetId()))(t).GetError(), "waiting for job") })
		r.skew.Add(int64(-time.Hour))
		later := r.start("db")
		if len(r.assigned(isPrune)) > 0 {
			t.Fatal("a prune runs before an earlier backup")
		}
		release()
		r.ended(later, jobs.Done)
		r.ended(running, jobs.Done)
		r.ended(prune, jobs.Done)
		if before := r.assigned(isPrune)[0].GetSpec().GetPrune().GetBefore(); before <= queued.GetBackup() || before > later.GetBackup() {
			t.Error(queued.GetBackup(), before, later.GetBackup())
		}
	})
}

func TestMissingManifests(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		first := r.backup("db", "log")
		second := r.backup("db", "log")
		third := r.backup("db")
		r.lose(idOf(second), "log")
		r.lose(idOf(third), "db")
		r.wantList("", true, idOf(first))
		page := must(r.List(r.ctx, &metav1.ListBackupsRequest{}))(t)
		if h := r.Health(); len(page.GetWarnings()) != 2 || len(h.Damaged) != 1 || !slices.Equal(h.Damaged[0].Backups, []string{idOf(second), idOf(third)}) {
			t.Fatal(page.GetWarnings(), h)
		}
		r.refused(errorOf(r.Resolve(r.ctx, &metav1.BackupSelector{Id: idOf(second)})), apierr.Precondition, "incomplete")
		r.wantLatest("db", idOf(first))
		r.ended(must(r.Delete(r.ctx, &metav1.BackupSelector{Id: idOf(second)}, ""))(t), jobs.Done)
		r.ended(must(r.Delete(r.ctx, &metav1.BackupSelector{Id: idOf(third)}, ""))(t), jobs.Done)
		if len(r.manifests()) != 2 || len(r.Health().Damaged) > 0 {
			t.Error(r.manifests(), r.Health())
		}
	})
}

// TestMetadataRestore restores metadata in which a backup is running. In the lost history it has finished, another one has
// followed with the clock far ahead, and an earlier one was deleted.
func TestMetadataRestore(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		first, second := r.backup("db"), r.backup("db")
		reached, release := r.blocking(isSlice)
		j := r.start("db")
		reached()
		restore := r.saveMetadata()
		release()
		r.ended(j, jobs.Done)
		r.ended(must(r.Delete(r.ctx, &metav1.BackupSelector{Id: idOf(first)}, ""))(t), jobs.Done)
		r.pass(100 * time.Hour)
		last := r.backup("db")
		r.pass(-100 * time.Hour)
		prunes := len(r.assigned(isPrune))

		restore()
		r.ended(j, jobs.Failed)
		next := r.backup("db")
		r.wantParent(next, last, nil)
		r.wantList("", false, idOf(second), j.GetBackup(), idOf(last), idOf(next))
		r.settle()
		if len(r.assigned(isPrune)) != prunes || strings.Contains(r.actions(), "missing") || len(r.snapshots("db")) != 3 {
			t.Error(r.assigned(isPrune), r.actions(), r.snapshots("db"))
		}
		r.pass(restoreGrace)
		r.wantOnlyBase("db", next)
	})
}

// TestScanBeforeRestoredJobEnds: the first scan after a metadata restore lists a backup that finished in the lost history, even if its
// job has not ended yet.
func TestScanBeforeRestoredJobEnds(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		reached, release := r.blocking(isSlice)
		j := r.start("db")
		reached()
		restore := r.saveMetadata()
		release()
		r.ended(j, jobs.Done)

		r.jobsDelay = 5 * time.Second
		restore()
		r.must(r.awaitScanned(r.ctx, repo))
		if r.e.Job(j.GetId()) == nil {
			t.Fatal("the job ended before the scan")
		}
		r.ended(j, jobs.Failed)
		r.wantList("", false, j.GetBackup())
	})
}

func TestRestoredDeletionWaits(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		first, second := r.backup("db"), r.backup("db")
		reached, _ := r.blocking(isPrune)
		must(r.Delete(r.ctx, &metav1.BackupSelector{Id: idOf(first)}, ""))(t)
		reached()
		r.setHook(nil)
		r.saveMetadata()()
		r.wantList("", true, idOf(second))
		r.ended(must(r.Prune(r.ctx, repo, ""))(t), jobs.Done)
		r.settle()
		if len(r.manifests()) != 2 {
			t.Fatal("a backup was deleted on the word of restored metadata")
		}
		r.wantParent(r.backup("db"), second, nil)
		r.pass(restoreGrace)
		r.settle()
		if slices.Contains(r.manifests(), idOf(first)) {
			t.Error("the deletion was never completed")
		}
	})
}

func TestDeniedDeletionIsNoFailure(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		id := idOf(r.backup("db"))
		r.setHook(func(ctx context.Context, a *metav1.Assignment) (*metav1.WorkResult, *metav1.WorkFailure) {
			result, failure := r.bucket.Do(ctx, a)
			result.Undeleted = 3
			return result, failure
		})
		r.ended(must(r.Delete(r.ctx, &metav1.BackupSelector{Id: id}, "call"))(t), jobs.Done)
		r.settle()
		if h := r.observe(time.Hour); h.count() > 0 || len(r.assigned(isPrune)) != 1 || r.actions() != "finished deleted undeleted" {
			t.Error(h, r.assigned(isPrune), r.actions())
		}
	})
}
