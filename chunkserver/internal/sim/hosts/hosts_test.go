package hosts

import (
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/hosts/checker"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/hosts/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// The environment selects the runs: SIM_SEED is the first seed, SIM_SEEDS their number (500 by default), and SIM_LOG prints the
// events.
const (
	// The number of seeds is seedsShort without SIM_SEED, seedsLong with it, and seedsRaced under the race detector.
	seedsShort, seedsLong, seedsRaced = 100, 500, 5
	// heapMax is the heap size in bytes below which no garbage is collected.
	heapMax = 256 << 20
)

func TestMain(m *testing.M) {
	runtime.GOMAXPROCS(1) // makes the order of goroutines nearly deterministic
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(heapMax)
	os.Exit(m.Run())
}

func setting(t testing.TB, name string, otherwise uint64) uint64 {
	s := os.Getenv(name)
	if s == "" {
		return otherwise
	}
	n, err := strconv.ParseUint(s, 10, 64)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return n
}

func run(t *testing.T, o cluster.Options) (*Run, []checker.Finding) {
	t.Helper()
	if os.Getenv("SIM_LOG") != "" {
		o.Log = t.Logf
	}
	var r *Run
	synctest.Test(t, func(*testing.T) { r = New(o) })
	return r, r.Check()
}

// TestHosts simulates hosts that share a volume through two gateways.
func TestHosts(t *testing.T) { simulate(t, cluster.Options{}) }

// TestHostsHandover is TestHosts with gateways that are also handed over.
func TestHostsHandover(t *testing.T) {
	testenv.Slow(t)
	simulate(t, cluster.Options{Handovers: true})
}

// TestHostsDiscard is TestHosts with discards, which skip the chunks that they find empty.
func TestHostsDiscard(t *testing.T) {
	testenv.Slow(t)
	simulate(t, cluster.Options{Discards: true})
}

// TestHostsMove is TestHosts with a volume that moves. Half of the seeds have handovers, and a third discards.
func TestHostsMove(t *testing.T) {
	testenv.Slow(t)
	simulate(t, cluster.Options{Moves: true})
}

// TestHostsFirmware is TestHosts with initiators that answer no ping. Half of the seeds have handovers.
func TestHostsFirmware(t *testing.T) {
	testenv.Slow(t)
	simulate(t, cluster.Options{Firmware: true})
}

func simulate(t *testing.T, o cluster.Options) {
	count := uint64(seedsLong)
	if testing.Short() {
		count = seedsShort
	}
	first, n := setting(t, "SIM_SEED", 1), setting(t, "SIM_SEEDS", count)
	switch {
	case testenv.Race: // the detector is slow, and sees nothing while one goroutine runs at a time
		n = seedsRaced
	case os.Getenv("SIM_SEED") == "" && (o.Handovers || o.Discards || o.Moves || o.Firmware) && testing.Short():
		n = seedsShort / 2
	case os.Getenv("SIM_SEED") == "":
		n = seedsShort
	}
	var sum cluster.Stats
	begin := time.Now()
	for seed := first; seed < first+n; seed++ {
		o.Seed = seed
		if o.Moves || o.Firmware {
			o.Handovers = seed%2 == 0
		}
		if o.Moves {
			o.Discards = seed%3 == 0
		}
		r, found := run(t, o)
		sum.Add(&r.Stats)
		for _, f := range found {
			t.Errorf("seed %d: %v (SIM_SEED=%d SIM_SEEDS=1 SIM_LOG=1 go test -tags invariants -run '%s$' -v ./chunkserver/internal/sim/hosts)", seed, f, seed, t.Name())
		}
	}
	t.Logf("%d seeds from %d, %.0f per minute: %v", n, first, float64(n)/time.Since(begin).Minutes(), &sum)
	if o.Moves && n >= seedsShort/2 && (sum.Moves < 2*int(n) || min(sum.Released, sum.Restores, sum.Asked) < int(n)/10) {
		t.Error("the runs do not test moves enough")
	}
	if o.Firmware && n >= seedsShort/2 && min(sum.Retried, sum.Firmware) < 2*int(n) {
		t.Error("the runs do not test firmware enough")
	}
}

// TestHostsRepeats: most seeds reproduce their trace, and no run leaks a goroutine.
func TestHostsRepeats(t *testing.T) {
	if testing.Short() {
		t.Skip("tests the simulation itself: run make soak PART=bugs")
	}
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	n, same := uint64(seedsShort), uint64(0)
	if testenv.Race {
		n = 1
	}
	for seed := uint64(1); seed <= n; seed++ {
		a, _ := run(t, cluster.Options{Seed: seed})
		b, _ := run(t, cluster.Options{Seed: seed})
		if a.Trace == b.Trace {
			same++
		}
	}
	t.Logf("%d of %d seeds did the same again", same, n)
	if same < n/4 && !testenv.Race {
		t.Error("a seed does not repeat what it has found")
	}
}

// seeds has the first seed that found each bug. Any code change may alter its run, so the search continues from there.
var seeds = [cluster.Bugs]uint64{
	cluster.AbortedEarly: 195, cluster.LoggedOutEarly: 23, cluster.NobodyAsked: 4, cluster.EpochTwice: 1, cluster.NumberTwice: 18, cluster.EpochUnconfirmed: 5, cluster.SwapRemembered: 17, cluster.PreemptedEarly: 11,
	cluster.Unbound: 29, cluster.SwapUnacknowledged: 5, cluster.SequenceRestarted: 1, cluster.EmptyRemembered: 1,
	cluster.RelocatedUnasked: 14, cluster.SwitchUnsealed: 3, cluster.ExchangesIgnored: 207, cluster.AccessNotCopied: 39, cluster.AccessUnchecked: 134,
	cluster.CopyUnfenced: 103, cluster.RetryTrusted: 393,
}

// TestHostsBugs: the simulation finds each deliberate bug.
func TestHostsBugs(t *testing.T) {
	if testing.Short() {
		t.Skip("tests the simulation itself: run make soak PART=bugs")
	}
	const tries = 1000
	for bug := cluster.NoBug + 1; bug < cluster.Bugs; bug++ {
		if testenv.Race {
			break
		}
		seed := seeds[bug]
		found := []checker.Finding(nil)
		for ; found == nil && seed < seeds[bug]+tries; seed++ {
			_, found = run(t, cluster.Options{Seed: seed, Bug: bug, Handovers: bug.NeedsHandovers(), Discards: bug.NeedsDiscards(), Moves: bug.NeedsMoves(), Firmware: bug.NeedsFirmware()})
		}
		if found == nil {
			t.Errorf("%v is not found by %d seeds from %d on", bug, tries, seeds[bug])
			continue
		}
		t.Logf("%v: seed %d: %v", bug, seed-1, found[0])
	}
}
