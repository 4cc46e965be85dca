package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// Says checks that an output contains all of the texts.
func Says(t *testing.T, out string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(out, text) {
			t.Errorf("%q is missing in: %s", text, out)
		}
	}
}

// Must fails the test on an error.
func Must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Eventually waits until something has happened. Its limit only guards against a hang.
var Eventually = testenv.Poll{
	Limit: 3 * time.Minute,
	Pause: func(waited time.Duration) time.Duration { return min(waited+10*time.Millisecond, 200*time.Millisecond) },
}.Eventually
