package testenv

import (
	"os"
	"testing"
)

// SlowAttr is the test attribute of a test that Slow has skipped.
const SlowAttr = "slow"

const quickVariable = "ASHLAR_TEST_QUICK"

// Slow skips a test or subtest in "make test". It is for tests that take seconds of CPU time, or that a busy machine can
// make fail. "make test-all" and a plain "go test" run them.
func Slow(t testing.TB) {
	t.Helper()
	if os.Getenv(quickVariable) != "" {
		t.Attr(SlowAttr, "true")
		t.Skip("slow test: make test-all runs it")
	}
}
