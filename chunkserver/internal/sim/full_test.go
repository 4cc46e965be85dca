package sim

import (
	"os"
	"testing"
)

// TestSimUneven fills disks of uneven sizes. Every third seed runs without faults. In the others, the smallest disk
// misses more writes than it can hold, beside the usual faults.
func TestSimUneven(t *testing.T) {
	manyRuns(t)
	n := uint64(seedsLags)
	if os.Getenv("SIM_SEED") != "" && !testing.Short() {
		n = seedsClones
	}
	first := number(t, "SIM_SEED", 1)
	n = number(t, "SIM_SEEDS", n)
	var sum Stats
	// Only some runs have a replica that is out of space, so a few seeds may need more to follow them.
	incomplete := func() bool { return n >= seedsLags && min(sum.Refusals, sum.Replaced) == 0 }
	seed := first
	for ; seed < first+n || incomplete() && seed < first+10*n; seed++ {
		r := run(t, Options{Seed: seed, Uneven: true, Steady: seed%3 == 0})
		sum.Add(&r.Stats)
		if r.Err != nil {
			t.Errorf("seed %d: %v (SIM_SEED=%d SIM_SEEDS=1 SIM_LOG=1 go test -tags invariants -run '%s$' -v ./chunkserver/internal/sim)", seed, r.Err, seed, t.Name())
		}
	}
	if incomplete() {
		t.Error("no write was rejected, or no replica ran out of space")
	}
	t.Logf("%d seeds from %d: %v", seed-first, first, &sum)
}
