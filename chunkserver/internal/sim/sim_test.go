package sim

import (
	"errors"
	"os"
	"runtime/debug"
	"strconv"
	"testing"
	"testing/cryptotest"
	"time"

	"go.uber.org/goleak"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/loop"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// The environment selects the runs: SIM_SEED is the first seed, SIM_SEEDS their number (500 by default), and SIM_LOG prints the
// events.
const (
	// The number of seeds is seedsShort without SIM_SEED, and seedsLong with it.
	seedsShort  = 20
	seedsLong   = 500
	seedsCuts   = 100
	seedsClones = 60
	// seedsBrief replaces seedsLong with -short. The other tests then run seedsShort.
	seedsBrief = 60
	// seedsLags takes the place of seedsShort in the tests whose runs are longer.
	seedsLags = 6
	// heapMax is the heap size in bytes below which no garbage is collected. A simulation allocates much and retains little. A limit
	// relative to the live heap would keep growing, because pools keep finished stores alive for two collections.
	heapMax = 512 << 20
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(heapMax)
	os.Exit(m.Run())
}

func number(t testing.TB, name string, otherwise uint64) uint64 {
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

func run(t *testing.T, o Options) Result {
	t.Helper()
	cryptotest.SetGlobalRandom(t, o.Seed) // raft draws its election timeouts from it
	if os.Getenv("SIM_LOG") != "" {
		o.Log = t.Logf
	}
	r := Run(o)
	if errors.As(r.Err, new(*loop.StuckError)) {
		t.Fatal(r.Err) // the stuck run still holds the global random source
	}
	return r
}

// manyRuns marks a test that needs many runs, and skips it under the race detector. That sees nothing here, because one
// goroutine runs at a time, and it keeps 6 KiB for each coroutine that has ended. The other tests shrink to a few runs.
func manyRuns(t *testing.T) {
	t.Helper()
	testenv.Slow(t)
	if testenv.Race {
		t.Skip("needs too much memory with the race detector")
	}
}

// TestSim simulates clusters under faults of all kinds.
func TestSim(t *testing.T) { simulate(t, Options{}, seedsLong) }

// TestSimAllSlow has all disks slow in each run.
func TestSimAllSlow(t *testing.T) {
	manyRuns(t)
	first := number(t, "SIM_SEED", 1)
	for seed := first; seed < first+number(t, "SIM_SEEDS", 8); seed++ {
		if r := run(t, Options{Seed: seed, AllSlow: true}); r.Err != nil || r.Stats.AllSlow == 0 {
			t.Errorf("seed %d: %d checks of progress: %v", seed, r.Stats.AllSlow, r.Err)
		}
	}
}

// TestSimLinks makes leaders step down because of their links, beside these faults.
func TestSimLinks(t *testing.T) {
	testenv.Slow(t)
	simulate(t, Options{Links: true}, seedsLong)
}

// TestSimUnaligned sideloads writes with partial blocks, beside these faults, and also in snapshots and clones.
func TestSimUnaligned(t *testing.T) {
	testenv.Slow(t)
	simulate(t, Options{Unaligned: true}, seedsCuts)
	simulate(t, Options{Unaligned: true, Cuts: true, Clones: true}, seedsClones)
}

// TestSimUnalignedDamage: reads of such payloads fail, and their sectors may all have the same checksum.
func TestSimUnalignedDamage(t *testing.T) {
	manyRuns(t)
	first := number(t, "SIM_SEED", 100)
	for seed := first; seed < first+number(t, "SIM_SEEDS", seedsLags); seed++ {
		if r := run(t, Options{Seed: seed, Unaligned: true, Damage: true}); r.Err != nil {
			t.Errorf("seed %d: %v", seed, r.Err)
		}
	}
}

// TestSimTwins repairs blocks whose versions all have the same checksum, beside these faults.
func TestSimTwins(t *testing.T) {
	testenv.Slow(t)
	simulate(t, Options{Twins: true}, seedsCuts)
}

// TestSimCuts takes snapshots beside these faults.
func TestSimCuts(t *testing.T) {
	testenv.Slow(t)
	simulate(t, Options{Cuts: true}, seedsCuts)
}

// TestSimClones clones these snapshots, and rolls the clones back and flattens them.
func TestSimClones(t *testing.T) {
	testenv.Slow(t)
	simulate(t, Options{Cuts: true, Clones: true}, seedsClones)
}

// TestSimLags has replicas repair blocks and catch up while clones are flattened and their bases deleted.
func TestSimLags(t *testing.T) {
	testenv.Slow(t)
	simulate(t, Options{Cuts: true, Clones: true, Lags: true}, seedsClones)
}

// TestSimFills has hosts use a volume that is being filled, with three replicas and with two.
func TestSimFills(t *testing.T) {
	testenv.Slow(t)
	simulate(t, Options{Fills: true}, seedsCuts)
	first := number(t, "SIM_SEED", 1)
	for seed := first; seed < first+number(t, "SIM_SEEDS", seedsLags) && !testenv.Race; seed++ {
		if r := run(t, Options{Seed: seed, Fills: true, Pair: true}); r.Err != nil {
			t.Errorf("seed %d with two replicas: %v", seed, r.Err)
		}
	}
}

// TestSimSalvage loses the quorum of a copyset at a random moment, and salvages it while the lost chunkservers return.
func TestSimSalvage(t *testing.T) {
	testenv.Slow(t)
	simulate(t, Options{Salvage: true}, seedsCuts)
}

// simulate runs the seeds that the environment selects. seeds is their number if only SIM_SEED is set.
func simulate(t *testing.T, o Options, seeds uint64) {
	switch {
	case testing.Short() && (o.Cuts || o.Salvage || o.Fills):
		seeds = seedsShort
	case testing.Short():
		seeds = seedsBrief
	}
	first, n := number(t, "SIM_SEED", 1), number(t, "SIM_SEEDS", seeds)
	switch {
	case testenv.Race:
		n = 1
	case os.Getenv("SIM_SEED") == "" && (o.Lags || o.Fills):
		n = seedsLags
	case os.Getenv("SIM_SEED") == "":
		n = seedsShort
	}
	var sum Stats
	begin := time.Now()
	for seed := first; seed < first+n; seed++ {
		o.Seed = seed
		r := run(t, o)
		sum.Add(&r.Stats)
		if r.Err != nil {
			t.Errorf("seed %d: %v (SIM_SEED=%d SIM_SEEDS=1 SIM_LOG=1 go test -tags invariants -run '%s$' -v ./chunkserver/internal/sim)", seed, r.Err, seed, t.Name())
		}
	}
	if n >= seedsShort && (sum.Gathered == 0 || o.Cuts && (sum.Cuts == 0 || sum.CutsFailed == 0)) {
		t.Error("nothing was gathered, or cuts have not both held and failed")
	}
	if n >= seedsShort && sum.DirectReads == 0 {
		t.Error("no read has bypassed the page cache")
	}
	if n >= seedsShort && min(sum.MachinePauses, sum.ReadsAwaitingQuorum) == 0 {
		t.Error("no machine was paused, or no read has waited for a quorum")
	}
	if n >= seedsShort && o.Clones && min(sum.Clones, sum.Rollbacks, sum.Flattens) == 0 {
		t.Error("nothing was cloned, rolled back, or flattened")
	}
	if o.Fills && sum.Fetches == 0 {
		t.Error("nothing was fetched")
	}
	if n >= seedsShort && o.Salvage && (sum.SalvagesCurrent == 0 || sum.SalvagesCurrent == sum.Salvages) {
		t.Error("the survivors of salvages were not both current and behind")
	}
	t.Logf("%d seeds from %d, %.0f per minute: %v", n, first, float64(n)/time.Since(begin).Minutes(), &sum)
}

// TestSimFound reruns seeds that found a bug. 1240: a leader that lost the response to a raft snapshot resent it forever.
// 1798625916: the check of slow disks did not find a leader that had quiesced.
// 1798645284: an index with a damaged manifest opened, and hid its newer keys for a while.
// 1798646412: the check of slow disks did not allow for a new log segment.
func TestSimFound(t *testing.T) {
	testenv.Slow(t)
	for _, seed := range []uint64{1240, 1798625916, 1798645284, 1798646412} {
		if r := run(t, Options{Seed: seed}); r.Err != nil {
			t.Errorf("seed %d: %v", seed, r.Err)
		}
	}
	if r := run(t, Options{Seed: 5009, Lags: true}); r.Err != nil {
		t.Errorf("a replica waits for the result of a compare and write, and does not report it: %v", r.Err)
	}
	if r := run(t, Options{Seed: seeds[AheadInherited], Lags: true}); r.Err != nil {
		t.Errorf("the seed that finds %v: %v", AheadInherited, r.Err)
	}
}

// TestSimRepeats: a seed reproduces its run exactly, and no run leaks a goroutine.
func TestSimRepeats(t *testing.T) {
	if testing.Short() {
		t.Skip("tests the simulation itself: run make soak PART=bugs")
	}
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	last := uint64(9)
	if testenv.Race {
		last = 1
	}
	for seed := uint64(1); seed <= last; seed++ {
		o := Options{Seed: seed, Cuts: seed%4 == 0, Salvage: seed%4 == 3, CatchUps: seed%3 == 2, Aging: seed == 6, Full: seed == 6, Pair: seed == 9}
		a, b := run(t, o), run(t, o)
		if a.Trace != b.Trace || a.Stats != b.Stats {
			t.Errorf("seed %d: %x and %x\n%v\n%v", seed, a.Trace, b.Trace, &a.Stats, &b.Stats)
		}
	}
}

// TestSimEveryCrash crashes a chunkserver before and after each change to its disk, from its first start through the founding of a
// copyset, writes and checkpoints. A random part of the unsynced data survives.
func TestSimEveryCrash(t *testing.T) {
	testenv.Slow(t)
	const atMost, few = 2000, 60
	step := 1
	switch {
	case testenv.Race:
		step = few / 2
	case testing.Short():
		step = 3
	}
	crashed := 0
	for at := 1; ; at += step {
		if at > atMost {
			t.Fatalf("the run has no end after %d changes", at)
		}
		missed := 0
		for _, late := range []bool{false, true} {
			r := run(t, Options{Seed: number(t, "SIM_SEED", 1), CrashAt: at, CrashLate: late})
			if r.Err != nil {
				t.Errorf("crash at change %d, late %v: %v", at, late, r.Err)
			}
			if r.Stats.Crashes == 0 {
				missed++
			}
		}
		if missed == 2 {
			break
		}
		crashed++
	}
	if crashed*step < few {
		t.Errorf("only %d changes to crash at", crashed*step)
	}
	t.Logf("a crash at each of %d changes", crashed)
}

// seeds has a seed that finds each bug. Any code change may alter its run, so the search continues from there. Prefer a seed that
// finds the bug quickly: one that ends in a livelock can take minutes.
var seeds = [bugs]uint64{
	LogNotSynced: 3, BlocksNotSynced: 6, NamesNotSynced: 5, AckBeforeQuorum: 1, AckBeforeSync: 1, AckBeforeCommit: 1,
	VoteForgotten: 12, EpochUnchecked: 4, RetryTwice: 11, WriteSplit: 7, CompareApart: 27, FollowerReads: 2, LeaseUnchecked: 3,
	WritesLost: 1, ListNotSynced: 5, BlocksReusedEarly: 1, WrongByte: 1, ReplicaChanged: 2, LeaseTooLong: 964, ClockDrifts: 155,
	NoQuarantine: 5, TicksMadeUp: 246, LeaseInTransfer: 29, CommitForgotten: 226, PromiseForgotten: 68, OlderServes: 522,
	KeepEarly: 34, HoldLost: 126, AbandonUnnoticed: 20, HoldFirst: 83, NewerInVersion: 487, AheadInherited: 61,
	TailDropped: 758, TermTooLow: 216, OldMembersAnswered: 201, OpenedEarly: 13, LostUnchecked: 5, RemovedPeerVotes: 151,
	WriteUnrecorded: 1, EqualChecksumKept: 5, KeptFreed: 1, KeptNotDurable: 23, MergeNotRepeated: 6, HaveTooNew: 7,
	StagingTakenAsCurrent: 5, StagingNotSynced: 9, VersionsNotRelocated: 1, FreedBeforeDurable: 28, OverwrittenExchanged: 1,
	ChecksumProves: 4, ReadUnpinned: 1, LeaseInPause: 4, TermUnchecked: 3,
	SupplyOverwrites: 1, SupplyUnnumbered: 6, LostSupplied: 1, SupplyForgetsExchange: 1, UnfilledForgotten: 1,
	ListedUnconfirmed: 4, OneVoterAsked: 21, RevisionUnreported: 14, UnsettledListed: 143, OldReportBelieved: 3, ThirdVoterWhileListed: 28,
	ThirdVoterUnreported: 132, ListedVoterRemoved: 1, LateOrderObeyed: 10, CampaignAtOnce: 4, RestoredListKept: 1, TakeoverUnfenced: 3,
	WitnessReverted: 8, RecordNotResumed: 19, StaleCopyServes: 5,
}

// TestSimBugs: the simulation finds each deliberate bug.
func TestSimBugs(t *testing.T) {
	if testing.Short() {
		t.Skip("tests the simulation itself: run make soak PART=bugs")
	}
	const tries = 200
	for bug := NoBug + 1; bug < bugs; bug++ {
		if testenv.Race && bug > LogNotSynced {
			break
		}
		t.Run(bug.String(), func(t *testing.T) {
			if patches[bug] != nil && os.Getenv(patchedEnv) == "" {
				runPatched(t, bug)
				return
			}
			for seed := seeds[bug]; seed < seeds[bug]+tries; seed++ {
				if found := run(t, Options{Seed: seed, Bug: bug}).Err; found != nil {
					t.Logf("seed %d: %v", seed, found)
					return
				}
			}
			t.Errorf("it is not found by %d seeds from %d on", tries, seeds[bug])
		})
	}
}
