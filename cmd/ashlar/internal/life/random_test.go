package life

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/transcript"
	"github.com/ashlar-storage/ashlar/internal/network/simnet"
)

var (
	firstSeed = flag.Uint64("life.seed", 0, "the first seed of TestSoak; 0 skips it")
	soakTime  = flag.Duration("life.time", 0, "how long TestSoak starts further seeds")
	required  = flag.String("life.with", "", "TestSoak skips the seeds that lack one of these features, separated by commas")
	reportDir = flag.String("life.dir", os.TempDir(), "the directory for the transcript and the log of each failing seed")
)

// fixedSeeds are the seeds of "make test".
var fixedSeeds = []uint64{1, 2, 3}

// knownFaults are faults of the product that are not fixed yet. A seed that meets one is skipped.
var knownFaults = []struct {
	fault     string
	violation *regexp.Regexp
}{}

func TestTranscripts(t *testing.T) { transcript.Run(t, "testdata/*.txt") }

func TestSeeds(t *testing.T) {
	for _, seed := range fixedSeeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			runSeed(t, seed)
		})
	}
}

// TestSoak runs seeds on all cores, and continues after a failure.
func TestSoak(t *testing.T) {
	if *firstSeed == 0 {
		t.Skip("make soak-life runs it")
	}
	began := time.Now()
	var running errgroup.Group
	running.SetLimit(runtime.GOMAXPROCS(0))
	for seed := *firstSeed; seed == *firstSeed || time.Since(began) < *soakTime; seed++ {
		if hasRequiredFeatures(seed) {
			running.Go(func() error {
				t.Run(fmt.Sprint(seed), func(t *testing.T) { runSeed(t, seed) })
				return nil
			})
		}
	}
	running.Wait()
}

func hasRequiredFeatures(seed uint64) bool {
	lacks := func(feature string) bool { return feature != "" && !slices.Contains(featuresOf(seed), feature) }
	return !slices.ContainsFunc(strings.Split(*required, ","), lacks)
}

func runSeed(t *testing.T, seed uint64) {
	simnet.Test(t, func(t *testing.T) {
		s := transcript.New(t)
		t.Cleanup(func() {
			if t.Failed() {
				report(t, s, seed)
			}
		})
		err := live(s, seed)
		if err == nil {
			t.Logf("seed %d has passed %v of virtual time: %s", seed, age(), strings.Join(featuresOf(seed), ", "))
			return
		}
		for _, known := range knownFaults {
			if known.violation.MatchString(err.Error()) {
				t.Skipf("a known fault: %s", known.fault)
			}
		}
		headline, _, _ := strings.Cut(err.Error(), "\n")
		t.Errorf("seed %d violates a property. %s", seed, headline)
	})
}

// report writes the steps of a failed seed, and the daemons' log.
func report(t *testing.T, s *transcript.Script, seed uint64) {
	steps := s.String()
	name := filepath.Join(*reportDir, fmt.Sprint("life-", seed))
	if err := os.WriteFile(name+".txt", []byte(steps), 0o644); err != nil {
		t.Errorf("%v; the steps:\n%s", err, steps)
	}
	if err := os.WriteFile(name+".log", []byte(s.Cluster().Log()), 0o644); err != nil {
		t.Error(err)
	}
	t.Logf("the steps are in %[1]s.txt, and the daemons' log is in %[1]s.log", name)
}
