package sim

import (
	"os"
	"testing"
)

// seedsScript is the number of seeds of a script without SIM_SEED.
const seedsScript = 3

// runSeeds runs few seeds, or many if SIM_SEED is set, and returns their number and statistics.
func runSeeds(t *testing.T, o Options, few, many uint64) (n uint64, sum Stats) {
	manyRuns(t)
	n = few
	if os.Getenv("SIM_SEED") != "" {
		n = many
	}
	first := number(t, "SIM_SEED", 1)
	n = number(t, "SIM_SEEDS", n)

	for o.Seed = first; o.Seed < first+n; o.Seed++ {
		r := run(t, o)
		sum.Add(&r.Stats)
		if r.Err != nil {
			t.Errorf("seed %d: %v (SIM_SEED=%d SIM_SEEDS=1 SIM_LOG=1 go test -tags invariants -run '%s$' -v ./chunkserver/internal/sim)", o.Seed, r.Err, o.Seed, t.Name())
		}
	}
	t.Logf("%d seeds from %d: %v", n, first, &sum)
	return n, sum
}

// TestSimTwoReplicas runs a copyset with two replicas under faults of all kinds, also at its metaservers.
func TestSimTwoReplicas(t *testing.T) {
	n, sum := runSeeds(t, Options{Pair: true}, seedsLags, seedsBrief)
	rarest := min(sum.PlannedTakeovers, sum.OverdueTakeovers, sum.QuiescedTakeovers, sum.ThirdVoters, sum.Failovers, sum.Restores, sum.PutBack, sum.Kept)
	if sum.Listings == 0 || n >= seedsBrief && rarest == 0 || n >= seedsLong && sum.StaleAccepted == 0 {
		t.Error("a kind of takeover, change or fault has not happened")
	}
	if n >= seedsBrief && uint64(sum.Hopeless) > n/3 {
		t.Errorf("%d runs have not checked progress", sum.Hopeless)
	}
}

// TestSimReturns: a replica that returns receives only what it has missed.
func TestSimReturns(t *testing.T) {
	if _, sum := runSeeds(t, Options{Script: Returns}, seedsScript, seedsLags); sum.Kept == 0 {
		t.Error("no return has needed a raft snapshot")
	}
}

// TestSimStopsInTurn: replicas that stop after the last write stay current, and either one continues for the next request.
func TestSimStopsInTurn(t *testing.T) {
	runSeeds(t, Options{Script: StopsInTurn}, seedsScript, seedsLags)
}

// TestSimTwoHistories: two replicas that have each continued alone are both kept.
func TestSimTwoHistories(t *testing.T) {
	runSeeds(t, Options{Script: TwoHistories}, seedsScript, seedsLags)
}
