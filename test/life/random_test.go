package life

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

var (
	seedFlag  = flag.Uint64("life.seed", 0, "the seed of TestSeed, or the first one of TestSoak; 0 skips both")
	reportDir = flag.String("life.dir", "", "the directory in which TestSeed and TestSoak leave transcripts and logs")
)

func TestTranscripts(t *testing.T) {
	testenv.Slow(t)
	transcript.Run(t, "testdata/*.txt")
}

// quickSeed is the fixed seed that "make test" runs. It takes little CPU time, and has a metadata restore.
const quickSeed = 6

func TestQuickSeed(t *testing.T) { runSeed(t, quickSeed) }

// shortSeeds are the other fixed seeds that run under -short: the cheaper shares of the faults, and one with two replicas.
var shortSeeds = []uint64{1, 2, 4, 5, 7, faultShares + 1}

func TestOtherFixedSeeds(t *testing.T) {
	testenv.Slow(t)
	for seed := uint64(1); seed <= fixedSeeds; seed++ {
		if seed == quickSeed {
			continue
		}
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if testing.Short() && !slices.Contains(shortSeeds, seed) {
				t.Skip("long test: run make test-long")
			}
			t.Parallel()
			runSeed(t, seed)
		})
	}
}

func TestSeedsWithWrongTimes(t *testing.T) {
	testenv.Slow(t)
	for _, seed := range []uint64{timeSeedWithTwoReplicas, timeSeedWithThreeReplicas} {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if testing.Short() && seed == timeSeedWithTwoReplicas {
				t.Skip("long test: run make test-long")
			}
			t.Parallel()
			runSeed(t, seed)
		})
	}
}

// TestFixedSeedsShareAllFaults checks the shares. runSeed checks that each share has really happened.
func TestFixedSeedsShareAllFaults(t *testing.T) {
	due := map[string]bool{}
	for seed := uint64(1); seed <= faultShares; seed++ {
		for _, f := range dueFaults(seed) {
			due[f.kind] = true
		}
	}
	if len(due) != len(faults) {
		t.Errorf("the fixed seeds have %d different kinds of faults, but there are %d", len(due), len(faults))
	}
}

func TestSeed(t *testing.T) {
	if *seedFlag == 0 {
		t.Skip("it needs -life.seed")
	}
	runSeed(t, *seedFlag)
}

func runSeed(t *testing.T, seed uint64) {
	simnet.Test(t, func(t *testing.T) {
		s := transcript.New(t)
		// The file is current before each step, since a panic or a hang ends the process.
		saveSteps := func() { save(t, seed, ".txt", s.String()) }
		var verdict string
		t.Cleanup(func() {
			saveSteps()
			if s.Has("a") {
				save(t, seed, ".log", s.Cluster().Log())
			}
			if t.Failed() && *reportDir == "" {
				t.Logf("the steps:\n%s\n%s", s, verdict) // the end of a long output is what CI shows
			}
		})
		if err := live(s, seed, saveSteps); err != nil {
			headline, _, _ := strings.Cut(err.Error(), "\n")
			verdict = "violated the property " + headline
			t.Fatal(verdict)
		}

		l := lifeOf(s)
		for _, f := range dueFaults(seed) {
			if l.counts[f.kind] == 0 {
				t.Fatalf("the fault %q has not happened, only %v", f.kind, l.counts)
			}
		}
		if seed <= fixedSeeds && slices.Contains(featuresOf(seed), "metadata") && l.counts[outdatedRestore] == 0 {
			t.Fatalf("no %s has happened, only %v", outdatedRestore, l.counts)
		}
		t.Logf("passed %v of virtual time with %d writes%s", age(), l.journal.writes.Load(), l.moveSummary())
	})
}

func reportFile(seed uint64, extension string) string {
	return filepath.Join(*reportDir, fmt.Sprint("life-", seed, extension))
}

func save(t *testing.T, seed uint64, extension, content string) {
	if *reportDir == "" {
		return
	}
	if err := os.WriteFile(reportFile(seed, extension), []byte(content), 0o644); err != nil {
		t.Error(err)
	}
}
