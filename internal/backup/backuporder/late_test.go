package backuporder

import (
	"testing"
	"time"
)

func TestLate(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)
	for interval, allowed := range map[time.Duration]time.Duration{
		time.Minute: 11 * time.Minute,
		time.Hour:   75 * time.Minute,
		day:         30 * time.Hour,
		7 * day:     7*day + 6*time.Hour,
	} {
		for age, want := range map[time.Duration]bool{
			0:                                false,
			allowed:                          false,
			allowed + time.Second:            true,
			interval - allowed:               false, // by a clock that is ahead
			interval - allowed - time.Second: true,
		} {
			if got := Late(now.Add(-age), now, interval); got != want {
				t.Errorf("at an interval of %v and an age of %v, Late is %v", interval, age, got)
			}
		}
		if !Late(time.Time{}, now, interval) {
			t.Errorf("at an interval of %v, the zero time is not late", interval)
		}
	}
}
