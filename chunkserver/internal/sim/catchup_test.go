package sim

import (
	"os"
	"testing"
)

// catchUps are the features beside which replicas catch up. reached counts the rarest event of each.
var catchUps = []struct {
	name    string
	with    Options
	reached func(*Stats) int
}{
	{"trims", Options{}, func(s *Stats) int { return min(s.Trims, s.Rollbacks) }},
	{"clones", Options{Clones: true}, func(s *Stats) int { return min(s.Cuts, s.Clones, s.Rollbacks) }},
	{"moves", Options{Changes: true}, func(s *Stats) int { return s.Replaced + s.ReplacedInPlace }},
	{"salvages", Options{Salvage: true}, func(s *Stats) int { return s.Salvages }},
	{"damage", Options{Damage: true}, func(s *Stats) int { return s.Damages }},
	{"full", Options{Uneven: true}, func(s *Stats) int { return s.Refusals }},
}

// TestSimCatchUp: replicas that catch up through interrupted differences have equal digests. Each feature gets further seeds
// until one run has had it together with a raft snapshot that kept old blocks. Without -short, one must also have been
// resumed after a restart.
func TestSimCatchUp(t *testing.T) {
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

	for _, c := range catchUps {
		t.Run(c.name, func(t *testing.T) {
			var sum Stats
			together := 0
			missing := func() bool {
				unresumed := sum.ResumedAfterRestart == 0 && !testing.Short()
				return os.Getenv("SIM_SEEDS") == "" && (together == 0 || unresumed)
			}
			o := c.with
			o.CatchUps = true
			for o.Seed = first; o.Seed < first+n || missing() && o.Seed < first+n+extraMax; o.Seed++ {
				r := run(t, o)
				sum.Add(&r.Stats)
				together += min(r.Stats.Kept, c.reached(&r.Stats))
				if r.Err != nil {
					t.Errorf("seed %d: %v (SIM_SEED=%d SIM_SEEDS=1 SIM_LOG=1 go test -tags invariants -run '%s$' -v ./chunkserver/internal/sim)", o.Seed, r.Err, o.Seed, t.Name())
				}
			}
			if missing() {
				t.Error("no raft snapshot has kept blocks beside the feature, or none was resumed after a restart")
			}
			t.Logf("%d seeds from %d: %v", o.Seed-first, first, &sum)
		})
	}
}

// TestSimEveryCrashInCatchUp crashes a follower before and after each change to its disk, while it stages a difference, resumes
// it, and installs it with blocks of its old content.
func TestSimEveryCrashInCatchUp(t *testing.T) {
	manyRuns(t)
	// The writes of this seed leave some blocks unchanged, and need more than one stream.
	const seed, atMost = 5, 200
	var sum Stats
	for at := 1; at <= atMost; at++ {
		crashes := sum.Crashes
		for _, late := range []bool{false, true} {
			if testing.Short() && !late {
				continue
			}
			r := run(t, Options{Seed: number(t, "SIM_SEED", seed), CatchUps: true, CrashAt: at, CrashLate: late})
			sum.Add(&r.Stats)
			if r.Err != nil {
				t.Errorf("crash at change %d, late %v: %v", at, late, r.Err)
			}
		}
		if sum.Crashes > crashes {
			continue
		}
		if os.Getenv("SIM_SEED") == "" && min(sum.Kept, sum.Resumed, sum.ResumedAfterRestart) == 0 {
			t.Error("no raft snapshot has kept blocks, or none was resumed after a restart")
		}
		t.Logf("a crash at each of %d changes: %v", at-1, &sum)
		return
	}
	t.Errorf("the catch-up has no end after %d changes", atMost)
}
