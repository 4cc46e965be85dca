package sim

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/nemesis"
)

// TestSimPauses pauses a leader's machine with its clock until it is replaced. The lease alone then gives a stale read, and
// the confirmation by a quorum does not.
func TestSimPauses(t *testing.T) {
	manyRuns(t)
	const tries = 30
	pauses := map[nemesis.Pause]string{nemesis.Leader: "leader", nemesis.LeaderAndGateway: "leader and gateway"}
	for pause, name := range pauses {
		for _, replicas := range []int{2, 3} {
			t.Run(fmt.Sprintf("%s, %d replicas", name, replicas), func(t *testing.T) {
				o := Options{Pause: pause, Pair: replicas == 2, Bug: LeaseInPause}
				for o.Seed = 1; o.Seed <= tries; o.Seed++ {
					stale := run(t, o).Err
					if stale == nil {
						continue
					}
					if !strings.Contains(stale.Error(), "not linearizable") {
						t.Fatalf("seed %d: %v", o.Seed, stale)
					}
					t.Logf("seed %d with the lease alone: %.100v", o.Seed, stale)

					o.Bug = NoBug
					_, sum := runSeeds(t, o, seedsScript, seedsBrief)
					if sum.MachinePauses == 0 || pause == nemesis.LeaderAndGateway && sum.HeldInGateway == 0 {
						t.Error("nothing was paused")
					}
					return
				}
				t.Errorf("the lease alone gives no stale read in %d seeds", tries)
			})
		}
	}
}
