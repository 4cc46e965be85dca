package sim

import (
	"testing"
)

// TestSimFlood: a host writes faster than a follower receives. Without faults, the follower stays near the leader. With them,
// replies that wait for it meet crashes, elections and takeovers.
func TestSimFlood(t *testing.T) {
	manyRuns(t)
	seeds := uint64(20)
	if testing.Short() {
		seeds = 1
	}
	first := number(t, "SIM_SEED", 1)
	seeds = number(t, "SIM_SEEDS", seeds)

	for name, o := range map[string]Options{"steady": {Steady: true}, "faults": {}, "pair": {Pair: true}} {
		t.Run(name, func(t *testing.T) {
			o.Flood = true
			for o.Seed = first; o.Seed < first+seeds; o.Seed++ {
				if r := run(t, o); r.Err != nil {
					t.Errorf("seed %d: %v (SIM_SEED=%d SIM_SEEDS=1 SIM_LOG=1 go test -tags invariants -run '%s$' -v ./chunkserver/internal/sim)", o.Seed, r.Err, o.Seed, t.Name())
				}
			}
		})
	}
}
