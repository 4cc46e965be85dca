package diskagent

import (
	"testing"
	"time"
)

func TestRemountsAreBounded(t *testing.T) {
	start := time.Now()
	var r remounts
	for n := range remountsMax {
		now := start.Add(time.Duration(n) * time.Hour)
		if !r.allowed(now) {
			t.Fatalf("remount %d is refused", n+1)
		}
		r.times = append(r.times, now)
	}
	if r.allowed(start.Add(remountPeriod - time.Second)) {
		t.Error("a failing drive is mounted again")
	}
	if !r.allowed(start.Add(remountPeriod)) {
		t.Error("a shutdown still counts after a day")
	}
}
