package testenv

import (
	"iter"
	"os"
	"strconv"
	"testing"
)

// Seeds returns n consecutive seeds for a random test. They begin at 0, or at the SIM_SEED that "make soak" sets.
func Seeds(t testing.TB, n int) iter.Seq[uint64] {
	t.Helper()
	first := uint64(0)
	if text := os.Getenv("SIM_SEED"); text != "" {
		var err error
		first, err = strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("SIM_SEED: %v", err)
		}
		t.Logf("SIM_SEED=%d", first)
	}

	return func(yield func(uint64) bool) {
		for i := range uint64(n) {
			if !yield(first + i) {
				return
			}
		}
	}
}
