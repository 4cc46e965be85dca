package format

import (
	"testing"
	"time"
)

func TestAgeOfFutureTime(t *testing.T) {
	for ahead, want := range map[time.Duration]string{30 * time.Second: "now", 3 * time.Hour: "in the future"} {
		if got := Age(time.Now().Add(ahead).UnixMilli()); got != want {
			t.Errorf("%v ahead: %q, want %q", ahead, got, want)
		}
	}
}
