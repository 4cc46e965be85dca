package life

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

var (
	soakTime = flag.Duration("life.time", 0, "how long TestSoak starts further seeds; 0 skips it")
	required = flag.String("life.with", "", "TestSoak runs only the seeds that have all these features, separated by commas")
)

// seedMax is the real time after which a seed counts as hung.
const seedMax = 15 * time.Minute

// TestSoak runs seeds on all cores. Each has a process of its own, so that a panic ends only that seed.
func TestSoak(t *testing.T) {
	if *seedFlag == 0 || *soakTime == 0 || *reportDir == "" {
		t.Skip("make soak runs it")
	}
	features := splitFeatures(*required)
	if known := append(allFeatures(), twoReplicas); !containsAll(known, features) {
		t.Fatalf("the features are: %s", strings.Join(known, ", "))
	}
	began := time.Now()
	var next, ran, failed atomic.Uint64
	var workers sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for time.Since(began) < *soakTime {
				seed := *seedFlag + next.Add(1) - 1
				if !containsAll(featuresOf(seed), features) {
					continue
				}
				ran.Add(1)
				if !soakSeed(t, seed) {
					failed.Add(1)
				}
			}
		})
	}
	workers.Wait()
	t.Logf("%d of %d seeds have failed; the next seed is %d", failed.Load(), ran.Load(), *seedFlag+next.Load())
}

func containsAll(all, wanted []string) bool {
	return !slices.ContainsFunc(wanted, func(s string) bool { return !slices.Contains(all, s) })
}

// outcome matches the line of a seed's output that says how it has ended.
var outcome = regexp.MustCompile(`(?m)(violated the property|passed \S+ of virtual time|^panic:|^fatal error:).*`)

// runProcess runs a seed in a test binary. It returns the output, and the line of it that says how the seed has ended.
func runProcess(t *testing.T, binary string, seed uint64, dir string) (output []byte, summary string, err error) {
	process := exec.CommandContext(t.Context(), binary, "-test.run=^TestSeed$", "-test.v", fmt.Sprint("-test.timeout=", seedMax),
		fmt.Sprint("-life.seed=", seed), "-life.dir="+dir, "-cluster.log=0")
	process.Env = append(os.Environ(), "GOMAXPROCS=1")
	output, err = process.CombinedOutput()
	return output, cmp.Or(string(outcome.Find(output)), "a step has ended the test"), err
}

// soakSeed runs a seed, and reports whether it has passed. It keeps the files of one that has not.
func soakSeed(t *testing.T, seed uint64) bool {
	output, summary, err := runProcess(t, os.Args[0], seed, *reportDir)
	if err == nil {
		t.Logf("seed %d: %s", seed, summary)
		os.Remove(reportFile(seed, ".txt"))
		os.Remove(reportFile(seed, ".log"))
		return true
	}
	save(t, seed, ".out", string(output))
	t.Errorf("seed %d FAILED: %s\nsee %s", seed, summary, reportFile(seed, ".{txt,log,out}"))
	return false
}
