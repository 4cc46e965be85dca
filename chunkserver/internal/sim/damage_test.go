package sim

import (
	"os"
	"testing"
)

// TestSimDamage rebuilds replicas from ones with damaged blocks, also from the last one, beside the usual faults.
func TestSimDamage(t *testing.T) {
	manyRuns(t)
	const seedsFew = 10
	n := uint64(seedsFew)
	if os.Getenv("SIM_SEED") != "" && !testing.Short() {
		n = seedsCuts
	}
	first := number(t, "SIM_SEED", 1)
	n = number(t, "SIM_SEEDS", n)
	var sum Stats
	for seed := first; seed < first+n; seed++ {
		r := run(t, Options{Seed: seed, Damage: true})
		sum.Add(&r.Stats)
		if r.Err != nil {
			t.Errorf("seed %d: %v (SIM_SEED=%d SIM_SEEDS=1 SIM_LOG=1 go test -tags invariants -run '%s$' -v ./chunkserver/internal/sim)", seed, r.Err, seed, t.Name())
		}
	}
	if n >= seedsFew && min(sum.Salvages, sum.Replaced, sum.Irreparable) == 0 || sum.Hopeless > 0 {
		t.Error("no copyset was salvaged, no peer replaced or no block irreparable, or a run has not checked progress")
	}
	t.Logf("%d seeds from %d: %v", n, first, &sum)
}
