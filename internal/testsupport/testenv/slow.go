package testenv

import (
	"os"
	"testing"
)

const quickVariable = "ASHLAR_TEST_QUICK"

// Slow skips a test or subtest in "make test". It is for tests that take seconds of CPU time, or that a busy machine can
// make fail. "make test-all" and a plain "go test" run them.
//
// Call it in the body of a Test function, not in a helper: "make test-all" finds these tests in the source.
func Slow(t testing.TB) {
	t.Helper()
	if os.Getenv(quickVariable) != "" {
		t.Skip("slow test: make test-all runs it")
	}
}
