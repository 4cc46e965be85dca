package life

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

var (
	seedFlag  = flag.Uint64("life.seed", 0, "the seed of TestSeed, or the first one of TestSoak; 0 skips both")
	reportDir = flag.String("life.dir", "", "the directory in which TestSeed and TestSoak leave transcripts and logs")
)

// fixedSeeds are the seeds of "make test".
var fixedSeeds = []uint64{2, 10, 14}

func TestTranscripts(t *testing.T) { transcript.Run(t, "testdata/*.txt") }

func TestFixedSeeds(t *testing.T) {
	for _, seed := range fixedSeeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			runSeed(t, seed)
		})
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
		t.Cleanup(func() {
			saveSteps()
			if s.Has("a") {
				save(t, seed, ".log", s.Cluster().Log())
			}
			if t.Failed() && *reportDir == "" {
				t.Logf("the steps:\n%s", s)
			}
		})
		err := live(s, seed, saveSteps)
		if err == nil {
			t.Logf("passed %v of virtual time%s", age(), lifeOf(s).moveSummary())
			return
		}
		headline, _, _ := strings.Cut(err.Error(), "\n")
		t.Errorf("violated the property %s", headline)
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
