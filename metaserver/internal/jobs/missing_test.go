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
