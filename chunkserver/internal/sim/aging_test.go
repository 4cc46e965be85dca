package sim

import (
	"fmt"
	"os"
	"testing"
)

// TestSimAging: replicas stay intact while defragmentation moves their blocks, also on disks that are 95 % full. It runs further
// seeds until one has had returns and rewrites together with crashes, clones and a raft snapshot that kept old blocks.
func TestSimAging(t *testing.T) {
	manyRuns(t)
	const extraMax = 20
	n := uint64(seedsLags)
	switch {
	case testing.Short() && os.Getenv("SIM_SEED") == "":
		n = 1
	case !testing.Short() && os.Getenv("SIM_SEED") != "":
		n = seedsClones
	}
	first := number(t, "SIM_SEED", 1)
	n = number(t, "SIM_SEEDS", n)

	for _, full := range []bool{false, true} {
		t.Run(fmt.Sprint("full=", full), func(t *testing.T) {
			var sum Stats
			together := 0
			missing := func() bool { return os.Getenv("SIM_SEEDS") == "" && together == 0 }
			o := Options{Aging: true, Full: full}
			for o.Seed = first; o.Seed < first+n || missing() && o.Seed < first+n+extraMax; o.Seed++ {
				r := run(t, o)
				s := &r.Stats
				sum.Add(s)
				rarest := min(s.Returned, s.Rewritten, s.Crashes, s.Clones, s.Kept)
				if full {
					rarest = min(rarest, s.ReturnedFull, s.RewrittenFull)
				}
				together += rarest
				if r.Err != nil {
					t.Errorf("seed %d: %v (SIM_SEED=%d SIM_SEEDS=1 SIM_LOG=1 go test -tags invariants -run '%s$' -v ./chunkserver/internal/sim)", o.Seed, r.Err, o.Seed, t.Name())
				}
			}
			if missing() {
				t.Error("no run has had returns and rewrites together with crashes, clones and a raft snapshot that kept blocks")
			}
			t.Logf("%d seeds from %d: %v", o.Seed-first, first, &sum)
		})
	}
}
