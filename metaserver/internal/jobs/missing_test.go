package jobs

import (
	"slices"
	"sync"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// TestWorkerLacksDirectory: a worker that does not find a directory is listed so until it does, and the repository has no error.
func TestWorkerLacksDirectory(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		found := &metav1.WorkResult{RepositoryId: "id-nfs"}
		added := w.add("nfs", "/mnt/backups")
		w.finish("w", w.claim("w"), found)
		w.must(<-added)
		var wg sync.WaitGroup
		check := func() { w.e.Workers.CheckDirectories(t.Context(), &wg) }
		wantMissing := func(want ...string) {
			t.Helper()
			wg.Wait()
			for _, worker := range w.e.Workers.List() {
				if got := worker.GetMissing(); worker.GetName() == "new" && !slices.Equal(got, want) || worker.GetName() != "new" && got != nil {
					t.Errorf("%s lacks %v", worker.GetName(), got)
				}
			}
			if trouble, _ := w.e.Repositories.Trouble("nfs"); trouble != "" {
				t.Errorf("the repository has the error %s", trouble)
			}
		}
		check()
		w.idle("w") // the only worker

		w.report("new")
		w.report("small")
		check()
		w.idle("small")
		w.finish("w", w.claim("w"), found)
		w.idle("w")
		w.fail("new", w.claim("new"), noRepository, "no such directory")
		wantMissing("nfs")

		w.pass(missingAgain, "w", "new")
		check()
		w.idle("w")
		w.finish("new", w.claim("new"), found)
		wantMissing()
	})
}

// withDirectory returns a world with the repository "nfs" and the workers "w" and "new". check starts the questions that are due.
func withDirectory(t *testing.T) (w *world, wg *sync.WaitGroup, check func()) {
	w = newWorld(t)
	added := w.add("nfs", "/mnt/backups")
	w.finish("w", w.claim("w"), &metav1.WorkResult{RepositoryId: "id-nfs"})
	w.must(<-added)
	w.report("new")
	wg = &sync.WaitGroup{}
	t.Cleanup(wg.Wait)
	check = func() { w.e.Workers.CheckDirectories(t.Context(), wg) }
	check()
	w.finish("w", w.claim("w"), &metav1.WorkResult{RepositoryId: "id-nfs"})
	return w, wg, check
}

// TestMissingDirectoryIsAskedRarely: a worker logs each failure, and may lack a directory on purpose.
func TestMissingDirectoryIsAskedRarely(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w, wg, check := withDirectory(t)
		for _, pauses := range []int{1, 2, 4, 8} {
			w.fail("new", w.claim("new"), noRepository, "no such directory")
			wg.Wait()
			for range pauses {
				w.idle("new")
				w.pass(missingAgain, "w", "new")
				check()
			}
		}
		w.claim("new")
	})
}

// TestStalledWorkerIsNotAskedAgain: each question would block another call, and one of the worker's few places.
func TestStalledWorkerIsNotAskedAgain(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w, _, check := withDirectory(t)
		w.claim("new")
		if lost := w.waitsFor("new", "/mnt/backups", overdueAfter); lost != 1 {
			t.Fatalf("%d claims were lost", lost)
		}
		check()
		w.idle("new")
	})
}
