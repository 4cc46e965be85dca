package cli_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

func TestMain(m *testing.M) {
	transcript.Isolate()
	registerCannedSteps()
	goleak.VerifyTestMain(m)
}

// TestTranscripts runs the commands against real clusters. To update a file, add -rewrite, and read the diff.
func TestTranscripts(t *testing.T) { transcript.Run(t, "testdata/*.txt") }

// TestSlowTranscripts is TestTranscripts for the files that take seconds of CPU time.
func TestSlowTranscripts(t *testing.T) {
	testenv.Slow(t)
	transcript.Run(t, "testdata/slow/*.txt")
}

// TestLongTranscripts is TestTranscripts for the files that wait for many minutes of virtual time.
func TestLongTranscripts(t *testing.T) {
	if testing.Short() {
		t.Skip("runs with make test-long")
	}
	transcript.Run(t, "testdata/long/*.txt")
}

// TestCannedTranscripts runs the commands against replies that a cluster in a test cannot give. Each file says why.
func TestCannedTranscripts(t *testing.T) { transcript.Run(t, "testdata/canned/*.txt") }
