package backups

import (
	"context"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// expire makes a backup of db, deletes it as retention does, and lets its prune run.
func (r *rig) expire() {
	id := idOf(r.backup("db"))
	r.must(r.update(r.ctx, func(x *metastore.Tx) error {
		r.put(x, r.expiry(x, r.list(repo).backups[id]))
		return nil
	}))
	r.pass(pruneDelay)
	r.settle()
}

// wantPrunes checks the prunes so far: "m" only marks, and "C" collects.
func (r *rig) wantPrunes(want string) {
	r.t.Helper()
	r.settle()
	got := ""
	for _, a := range r.assigned(isPrune) {
		got += map[bool]string{true: "m", false: "C"}[a.GetSpec().GetPrune().GetMarkOnly()]
	}
	if got != want {
		r.t.Fatalf("prunes %q, want %q", got, want)
	}
}

func TestRetentionCollectsDaily(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		for range 3 {
			r.expire()
		}
		r.wantPrunes("Cmm")
		r.wantList("", true)

		r.failover()
		r.backup("log")
		r.pass(collectEvery - time.Hour)
		r.wantPrunes("Cmm")
		r.pass(time.Hour)
		r.wantPrunes("CmmC")

		r.expire()
		r.ended(must(r.Delete(r.ctx, &metav1.BackupSelector{Id: idOf(r.backup("db"))}, "call"))(t), jobs.Done)
		r.wantPrunes("CmmCmC")
		r.pass(2 * collectEvery)
		r.wantPrunes("CmmCmC")
	})
}

// TestRepositorySize: a deleted backup counts until a prune has measured what is left of it, also in the next term.
func TestRepositorySize(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.setHook(func(ctx context.Context, a *metav1.Assignment) (*metav1.WorkResult, *metav1.WorkFailure) {
			result, failure := r.bucket.Do(ctx, a)
			if isBackup(a) && len(result.GetBackups()) > 0 {
				result.Backups[0].UploadedBytes = 100
			}
			if isPrune(a) && !a.GetSpec().GetPrune().GetMarkOnly() {
				result.LeftoverBytes = new(uint64(7))
			}
			return result, failure
		})
		want := func(bytes uint64) {
			t.Helper()
			r.settle()
			m := &metav1.Repository{Name: repo}
			if r.describeRepository(m); m.GetStoredBytes() != bytes {
				t.Fatalf("the size is %d, want %d", m.GetStoredBytes(), bytes)
			}
		}
		r.backup("log")
		want(100)
		r.expire()
		want(107)
		r.expire()
		r.expire()
		r.wantPrunes("Cmm")
		want(307)
		r.failover()
		want(307)
		r.pass(collectEvery)
		want(107)
	})
}

// The backup of one volume finds the repository full, and another volume has the unused objects.
func TestFullRepositoryIsCollectedAtOnce(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.expire()
		r.expire()
		r.wantPrunes("Cm")
		r.failing(metav1.FailureKind_FAILURE_KIND_DENIED, isBackup)
		r.ended(r.start("log"), jobs.Failed)
		r.wantPrunes("CmCC")
	})
}

func TestBackupsDoNotWaitForPrune(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		first := r.backup("db")
		reached, release := r.blocking(isPrune)
		prune := must(r.Prune(r.ctx, repo, ""))(t)
		reached()
		second := r.backup("db")
		r.wantParent(second, first, first)
		if before := r.assigned(isPrune)[0].GetSpec().GetPrune().GetBefore(); idOf(second) < before {
			t.Errorf("backup %s runs beside a prune of those before %s", idOf(second), before)
		}
		later := must(r.Prune(r.ctx, repo, ""))(t)
		r.backup("db")
		if n := len(r.assigned(isPrune)); n != 1 {
			t.Errorf("%d prunes of one volume run at a time", n)
		}
		release()
		r.ended(prune, jobs.Done)
		r.ended(later, jobs.Done)
	})
}
