package jobs

import (
	"slices"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// waits reports that a worker's oldest call of the repository "r" has an age. It returns the number of claims that the
// worker has lost by that.
func (w *world) waits(name string, age time.Duration) int {
	return w.waitsFor(name, "s3://bucket/r", age)
}

// waitsFor is waits for the repository with a URL.
func (w *world) waitsFor(name, url string, age time.Duration) int {
	r := &metav1.ReportWorkerRequest{Worker: identity(name), WaitingMs: map[string]uint64{url: uint64(age.Milliseconds())}}
	for _, id := range w.held[name] {
		r.Claims = append(r.Claims, &metav1.ClaimProgress{Claim: id})
	}
	_, err := w.e.Workers.Report(r, machineOf(name))
	w.must(err)
	time.Sleep(2 * waitPause)
	lost, err := w.e.Workers.Report(r, machineOf(name))
	w.must(err)
	w.held[name] = slices.DeleteFunc(w.held[name], func(id uint64) bool { return slices.Contains(lost, id) })
	return len(lost)
}

func (w *world) loses(name string, age time.Duration, want int) {
	w.t.Helper()
	if got := w.waits(name, age); got != want {
		w.t.Fatalf("after %v, %s has lost %d claims, want %d", age, name, got, want)
	}
}

func TestStalledWorkerLosesItsWork(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.report("v")
		id := w.start("restore", "a")
		w.finish("w", w.claim("w"), planOf(2))
		w.claim("w")
		w.claim("w")
		asked := w.ask(t.Context())
		w.claim("w")

		w.loses("w", overdueAfter-time.Second, 0)
		w.loses("w", overdueAfter, 3)
		w.await(id, "running", "worker w on machine m-w has had no response from s3://bucket/r for 30 s")
		if got := w.e.Workers.List()[1].GetStalled(); !slices.Equal(got, []string{"r"}) {
			t.Errorf("w is stalled for %v", got)
		}
		next := w.start("restore", "b")
		w.idle("w")

		added := w.add("other", "s3://bucket/other") // it still works for other repositories
		w.finish("w", w.claim("w"), &metav1.WorkResult{RepositoryId: "id-other"})
		w.must(<-added)

		for range 4 {
			w.finish("v", w.claim("v"), &metav1.WorkResult{})
		}
		w.must(<-asked)
		w.await(id, "done", "")
		w.await(next, "done", "")

		w.start("restore", "c")
		w.waits("w", 0)
		w.claim("w")
	})
}

// TestSlowRepositoryEndsItsJobs: each call takes 100 s at any worker, and the other worker is always idle.
func TestSlowRepositoryEndsItsJobs(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.report("v")
		id := w.start("restore", "a")
		w.claim("w")
		w.loses("w", overdueAfter, 1)
		w.claim("v")
		w.waits("w", 0)
		w.loses("v", overdueAfter, 0)
		w.loses("v", 2*overdueAfter, 1)
		a := w.claim("w")
		w.waits("v", 0)
		w.loses("w", 100*time.Second, 0)
		w.finish("w", a, &metav1.WorkResult{})
		w.await(id, "done", "")
	})
}

// TestRepositoryHangsEverywhere: one worker does not have the repository, and the other two are stalled.
func TestRepositoryHangsEverywhere(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.waits("v", time.Hour)
		w.waits("w", time.Hour)
		id := w.start("restore", "a")
		w.fail("u", w.claim("u"), noRepository, "not mounted")
		for range failuresMin {
			a := w.claim("w")
			w.loses("w", time.Hour, 0)
			w.await(id, "running", "worker w on machine m-w has had no response")
			w.pass(8*time.Minute, "u", "w")
			w.waits("v", time.Hour)
			w.waits("w", time.Hour)
			w.fail("w", a, temporary, "the file system does not respond")
			w.elapsed.Add(int64(pauseMax))
			w.waits("w", time.Hour)
		}
		w.await(id, "failed", "no progress for 30 min: worker w on machine m-w: the file system does not respond")
	})
}
