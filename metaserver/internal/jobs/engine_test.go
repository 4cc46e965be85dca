package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/backuporder"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// Each step of a group's backup is claimed, interrupted by a failover, redone, and followed by another failover.
func TestFailoverAtEachStep(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		id := w.start("backup", "a", "b")
		var steps []metav1.WorkStep
		for range 8 {
			stale := w.claim("w")
			before := w.show(id).GetDone()
			w.failover()
			if lost := w.report("w"); !slices.Equal(lost, []uint64{stale.GetClaim()}) {
				t.Fatalf("lost claims: %v", lost)
			}
			a := w.claim("w")
			w.finish("w", stale, &metav1.WorkResult{Slice: []byte("stale"), Plan: []byte("stale")})
			volume := a.GetSpec().GetPrune().GetFamily()
			result := planOf(2)
			steps = append(steps, a.GetStep())
			switch a.GetStep() {
			case slice:
				result = &metav1.WorkResult{Slice: fmt.Append(nil, volume, a.GetSlice()), Transferred: 10}
			case finish:
				if s := a.GetSlices(); len(s) != 2 || string(s[0].GetResult()) != volume+"0" || string(s[1].GetResult()) != volume+"3" || string(a.GetPlan()) != "plan" {
					t.Fatalf("the finishing step of %s got %q and %v", volume, a.GetPlan(), s)
				}
				result = &metav1.WorkResult{Backups: []*metav1.VolumeBackup{{Volume: volume}}}
			default:
			}
			w.finish("w", a, result)
			w.finish("w", a, result) // a retry
			w.failover()
			if w.show(id).GetDone() < before {
				t.Fatalf("the progress fell below %d", before)
			}
		}
		if !slices.IsSorted(steps) {
			t.Errorf("the order of the steps: %v", steps)
		}
		j := w.await(id, "done", "")
		if j.GetDone() != 4*sliceSize || j.GetTotal() != 4*sliceSize || j.GetTransferred() != 40 {
			t.Errorf("the ended job: %v", j)
		}
		if r := w.ends[id].results; len(r) != 2 || r[1].GetBackups()[0].GetVolume() != "b" {
			t.Errorf("End got %v", r)
		}
		if left := slices.Concat(w.stored(jobTable), w.stored(stepTable)); len(left) > 0 {
			t.Errorf("records are left: %v", left)
		}
	})
}

func TestLostClaimIsRedoneAndProgressStays(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		id := w.start("restore", "a")
		w.finish("w", w.claim("w"), planOf(1))
		first := w.claim("w")
		w.report("w", &metav1.ClaimProgress{Claim: first.GetClaim(), Done: 1000})
		w.until("the progress is shown", func() bool { return w.show(id).GetDone() == 1000 })
		w.pass(time.Minute, "w")
		w.idle("v")
		w.pass(claimLife+time.Second, "v")
		second := w.claim("v")
		w.finish("w", first, &metav1.WorkResult{})
		if j := w.await(id, "running", "worker w has stopped reporting"); j.GetDone() != 1000 || !slices.Equal(j.GetWorkers(), []string{"v"}) {
			t.Errorf("after the loss: %v", j)
		}
		w.failover()
		if w.show(id).GetDone() != 1000 {
			t.Errorf("after a failover: %v", w.show(id))
		}
		w.finish("v", second, &metav1.WorkResult{})
		w.finish("v", w.claim("v"), &metav1.WorkResult{})
		w.await(id, "done", "")
	})
}

func TestClaimsReturnAtOnce(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.start("restore", "a")
		w.claim("w")
		w.held["w"] = nil // the response was lost
		w.claim("w")
		restarted := identity("w")
		restarted.Run++
		_, err := w.e.Workers.Report(&metav1.ReportWorkerRequest{Worker: restarted}, machineOf("w"))
		w.must(err)
		w.claim("v")
		_, err = w.e.Workers.Report(&metav1.ReportWorkerRequest{Worker: identity("v"), Stopping: true}, machineOf("v"))
		w.must(err)
		w.idle("v")
		w.claim("u")
		if got := w.e.Workers.Addresses(); !slices.Equal(got, []string{"w:1", "u:1"}) {
			t.Errorf("the workers that are up, least busy first: %v", got)
		}
	})
}

func TestKeysOrderJobs(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		var release atomic.Bool
		w.setHook(func(_ context.Context, name string, _ *Job) error {
			if name == "end" && !release.Load() {
				return Wait("not yet")
			}
			return nil
		})
		first := w.start("restore", "a")
		a := w.claim("w")
		prune := w.start("prune", "a", "b")
		last := w.start("restore", "b")
		b := w.claim("w")
		if b.GetJob() != prune || b.GetSpec().GetPrune().GetFamily() != "b" {
			t.Fatalf("got %v", b)
		}
		w.await(last, "waiting", fmt.Sprintf("waiting for job %d", prune))
		w.fail("w", b, damaged, "an index is damaged")
		if got := w.claim("w").GetJob(); got != last { // the prune has released b, although it still waits for a
			t.Fatalf("got job %d", got)
		}
		w.finish("w", a, planOf(0))
		w.await(first, "running", "not yet")
		w.idle("w") // the key is held until End has succeeded
		release.Store(true)
		w.pass(time.Second)
		w.finish("w", w.claim("w"), &metav1.WorkResult{DeletedObjects: 7})
		if j := w.await(prune, "failed", "an index is damaged"); j.GetDeletedObjects() != 7 {
			t.Errorf("the prune: %v", j)
		}
	})
}

func TestSmallJobIsNotStarved(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		for i := range 10 {
			id := w.start("restore", fmt.Sprint("large", i))
			a := w.claim("w")
			for ; a.GetJob() != id; a = w.claim("w") {
				w.finish("w", a, &metav1.WorkResult{})
			}
			w.finish("w", a, planOf(2560+i))
		}
		small := w.start("restore", "small")
		w.until("prepared", func() bool { return w.e.Job(small).Prepared })
		served := map[uint64]int{}
		for n := range 30 {
			a := w.claim("w")
			served[a.GetJob()]++
			if n == 8 && served[small] != 4 {
				t.Fatalf("after 8 steps the small job had %d of its 4", served[small])
			}
			w.finish("w", a, planOf(3))
		}
		if len(served) != 11 {
			t.Errorf("some jobs were not served: %v", served)
		}
	})
}

func TestTemporaryFailures(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		id := w.start("restore", "a")
		w.fail("w", w.claim("w"), temporary, "503")
		w.await(id, "running", "503")
		w.idle("w")
		w.finish("v", w.claim("v"), planOf(2)) // another worker need not wait
		w.await(id, "running", "")
		for range 3 { // progress resets the limit
			w.pass(20*time.Minute, "w")
			w.fail("w", w.claim("w"), temporary, "503")
			w.pass(pauseMax, "w")
			if w.show(id).GetDone() == 0 {
				w.finish("w", w.claim("w"), &metav1.WorkResult{})
			}
		}
		for range failuresMin - 2 {
			w.pass(5*time.Minute, "w")
			w.fail("w", w.claim("w"), temporary, "503")
		}
		w.await(id, "failed", "no progress for 30 min: 503")
	})
}

func TestInaccessibleRepository(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.report("v")
		id := w.start("backup", "a")
		w.fail("w", w.claim("w"), noRepository, "not mounted")
		w.idle("w")
		w.fail("v", w.claim("v"), noRepository, "not mounted")
		w.await(id, "failed", "worker v: not mounted")

		id = w.start("backup", "a") // a job that has come far waits for new credentials
		w.finish("w", w.claim("w"), planOf(5))
		for range 4 {
			w.finish("w", w.claim("w"), &metav1.WorkResult{})
		}
		w.fail("w", w.claim("w"), denied, "access denied")
		w.await(id, "running", "access denied")
		if got := w.e.Repositories.Messages()[0].GetError(); got != "access denied" {
			t.Errorf("the repository's error: %q", got)
		}
		w.pass(time.Second)
		w.finish("w", w.claim("w"), &metav1.WorkResult{})
		w.finish("w", w.claim("w"), &metav1.WorkResult{})
		w.await(id, "done", "")
		if w.e.Repositories.Messages()[0].GetError() != "" {
			t.Error("the repository's error stays after a backup")
		}
	})
}

func TestJobWaitsForWorkers(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.pass(downAfter + time.Second)
		id := w.start("restore", "a")
		w.until("the worker is stored as down", func() bool { return strings.Contains(fmt.Sprint(w.stored(workerTable)), `"down":true`) })
		w.failover()
		w.pass(2 * time.Hour)
		w.await(id, "waiting", "no worker is up")
		if all := w.e.Workers.List(); len(all) != 1 || all[0].GetUp() {
			t.Errorf("workers: %v", all)
		}
		w.finish("w", w.claim("w"), planOf(0))
		w.await(id, "done", "")
	})
}

func TestCancel(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		running := w.start("backup", "a")
		a := w.claim("w")
		var preparing atomic.Bool
		var ends atomic.Int32
		w.setHook(func(ctx context.Context, name string, _ *Job) error {
			switch {
			case name == "prepare":
				preparing.Store(true)
				<-ctx.Done()
				preparing.Store(false)
			case preparing.Load():
				t.Error("End was called during Prepare")
			case ends.Add(1) == 1:
				return errors.New("etcd is full")
			}
			return ctx.Err()
		})
		blocked := w.start("backup", "b")
		w.until("Prepare runs", preparing.Load)
		w.must(w.e.CancelJob(t.Context(), blocked))
		w.await(blocked, "running", "etcd is full")
		w.must(w.e.CancelJob(t.Context(), running))
		if lost := w.report("w"); !slices.Equal(lost, []uint64{a.GetClaim()}) {
			t.Errorf("lost claims: %v", lost)
		}
		w.failover()
		w.await(running, "canceled", "")
		w.await(blocked, "canceled", "")
	})
}

func TestErrorsOfKinds(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.setHook(func(ctx context.Context, name string, j *Job) error {
			switch v := j.Parts[0].Volume; {
			case v == name && name == "end":
				return w.e.update(ctx, func(x *metastore.Tx) error {
					w.e.Fail(x, j.ID, "rejected by end")
					w.e.Close(x, j.ID)
					return nil
				})
			case v == name:
				return apierr.New(apierr.Precondition, "rejected by %s", name)
			}
			return nil
		})
		ids := map[string]uint64{"prepare": w.start("restore", "prepare"), "spec": w.start("restore", "spec")}
		w.until("prepared", func() bool { return w.e.Job(ids["spec"]).Prepared })
		ids["end"] = w.start("restore", "end")
		w.finish("w", w.claim("w"), planOf(0))
		for name, id := range ids {
			w.await(id, "failed", "rejected by "+name)
		}
	})
}

func TestMetadataRestoreFailsAllJobs(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.setHook(func(_ context.Context, name string, _ *Job) error {
			if name == "end" {
				return Wait("not yet")
			}
			return nil
		})
		done := w.start("restore", "a")
		w.finish("w", w.claim("w"), planOf(0))
		w.await(done, "running", "not yet")
		waiting := w.start("backup", "a")
		w.open()
		w.setHook(nil)
		w.must(w.e.RecoverAfterRestore(t.Context(), 1<<40))
		w.run()
		for _, id := range []uint64{done, waiting} {
			w.await(id, "failed", "metadata was restored")
		}
		w.stop()
		if !w.ends[done].job.Restored || w.start("backup", "a") != 1<<40 {
			t.Errorf("End got %+v, and the jobs are %v", w.ends[done].job, w.e.List(false))
		}
	})
}

func TestLargestPlanFits(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		largest := w.start("backup", "a")
		w.finish("w", w.claim("w"), planOf(slicesMax))
		w.failover()
		if w.show(largest).GetTotal() != slicesMax*sliceSize {
			t.Errorf("after a failover: %v", w.show(largest))
		}
		w.must(w.e.CancelJob(t.Context(), largest))
		tooLarge := w.start("backup", "a")
		w.finish("w", w.claim("w"), planOf(slicesMax+1))
		w.await(tooLarge, "failed", "256 TiB")
	})
}

func TestHistoryIsBounded(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		closed := func(n int, outcome Outcome) {
			w.update(func(x *metastore.Tx) error {
				for range n {
					j, err := w.e.Start(x, Job{Kind: "prune", Repository: "r"})
					w.must(err)
					w.e.conclude(x, j.ID, verdict{outcome: outcome})
					w.e.Close(x, j.ID)
				}
				return nil
			})
		}
		closed(1, Failed)
		for range endedMax/32 + 1 {
			closed(32, Done)
		}
		w.until("the history is trimmed", func() bool { return len(w.e.List(true)) == endedMax })
		w.failover()
		if len(w.e.List(true)) != endedMax || w.show(1).GetState() != "failed" {
			t.Errorf("%d jobs are left", len(w.e.List(true)))
		}
	})
}

func TestHistoryKeepsTheKindOfFailure(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		const damaged = metav1.FailureKind_FAILURE_KIND_DAMAGED
		w := newWorld(t)
		w.update(func(x *metastore.Tx) error {
			j, err := w.e.Start(x, Job{Kind: "prune", Repository: "r"})
			w.must(err)
			w.e.conclude(x, j.ID, verdict{outcome: Failed, text: "any words", failure: damaged})
			w.e.Close(x, j.ID)
			return nil
		})
		w.failover()
		if j := w.show(1); j.GetFailure() != damaged {
			t.Errorf("the closed job is %v, want the failure %v", j, damaged)
		}
	})
}

func TestBackupIDsIncrease(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		last := ""
		next := func() {
			t.Helper()
			w.update(func(x *metastore.Tx) error {
				for range 5000 { // enough to exhaust the suffixes of a second
					id := w.e.NewBackupID(x)
					if _, _, ok := backuporder.ParseID(id); !ok || id <= last {
						t.Fatalf("%s follows %s", id, last)
					}
					last = id
				}
				return nil
			})
		}
		next()
		if !strings.HasPrefix(last, "20261227-10300") {
			t.Errorf("the id %s lacks the time", last)
		}
		w.elapsed.Add(int64(-time.Hour))
		w.failover()
		next()
		last = "20300101-000000-ffffff"
		w.e.ObserveBackupID(last)
		w.e.ObserveBackupID("malformed")
		next()
	})
}
