package sim

import (
	"os"
	"testing"
)

// TestSimChanges changes the membership in every way, under partitions, slow syncs, crashes and read errors that pass.
func TestSimChanges(t *testing.T) {
	manyRuns(t)
	n := uint64(seedsShort)
	switch {
	case testing.Short():
		n = seedsLags
	case os.Getenv("SIM_SEED") != "":
		n = seedsCuts
	}
	first := number(t, "SIM_SEED", 1)
	n = number(t, "SIM_SEEDS", n)

	var sum Stats
	for seed := first; seed < first+n; seed++ {
		r := run(t, Options{Seed: seed, Changes: true})
		sum.Add(&r.Stats)
		if r.Err != nil {
			t.Errorf("seed %d: %v (SIM_SEED=%d SIM_SEEDS=1 SIM_LOG=1 go test -tags invariants -run '%s$' -v ./chunkserver/internal/sim)", seed, r.Err, seed, t.Name())
		}
	}

	rarest := min(sum.Added, sum.Removed, sum.Replaced, sum.ReplacedInPlace, sum.OnlyReplicaMoves, sum.TakenBack, sum.FailedReads)
	if n >= seedsShort && rarest == 0 || sum.Hopeless > 0 {
		t.Error("a kind of change has not happened, no read has failed, or a run has not checked progress")
	}
	t.Logf("%d seeds from %d: %v", n, first, &sum)
}
