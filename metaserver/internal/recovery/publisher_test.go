package recovery

import (
	"testing"
	"time"
)

func TestJumpExpiresNoDescription(t *testing.T) {
	last := time.Date(2026, 6, 10, 0, 0, 0, 0, time.UTC)
	for days, want := range map[int]string{1: "20260610-000000-000000", 400: "20260610-000000-000000", -3: "20260606-000000-000000"} {
		if got := dayOld(last, last.AddDate(0, 0, days)); got != want {
			t.Errorf("the clock has moved by %d days: %s, want %s", days, got, want)
		}
	}
}
