package chunkserver

import (
	"testing"
	"testing/synctest"
	"time"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
)

// TestPaceOfWorkers: a worker runs at full speed unless it slows hosts down, and never much below its minimum rate.
func TestPaceOfWorkers(t *testing.T) {
	const step, took, usual = 256 << 10, 2 * time.Millisecond, time.Millisecond
	const full = float64(step * time.Second / took)
	for name, c := range map[string]struct {
		// latency is that of the hosts' requests that meet a step, or 0 if there are no hosts.
		latency  time.Duration
		min, max float64
	}{
		"no hosts":       {0, full, full},
		"unharmed hosts": {usual, 0.8 * full, full},
		"slowed hosts":   {10 * usual, 0.85 * bulkRateMin, 1.5 * bulkRateMin},
	} {
		synctest.Test(t, func(t *testing.T) {
			pace := &imagePace{}
			v := &versionService{p: &parts{pace: pace}}
			pass := func(d, latency time.Duration) {
				for ; d > 0; d -= usual {
					time.Sleep(min(d, usual))
					if c.latency > 0 {
						pace.Timings([]chunkwire.Timing{{Took: latency}})
					}
				}
			}
			pass(time.Second, usual)
			steps := 0
			began := time.Now()
			for ; time.Since(began) < 30*time.Second; steps++ {
				pass(took, c.latency)
				pace.appended(step, took) // the worker's own write
				a, err := v.Pace(t.Context(), &chunkv1.PaceRequest{Bytes: step, TookUs: uint64(took.Microseconds())})
				if err != nil || a.GetHosts() != (c.latency > 0) {
					t.Fatalf("%s: %v, %v", name, a, err)
				}
				pass(time.Duration(a.GetPauseUs())*time.Microsecond, usual)
			}
			if rate := float64(steps*step) / time.Since(began).Seconds(); rate < c.min || rate > c.max {
				t.Errorf("%s: %.0f bytes/s, want %.0f to %.0f", name, rate, c.min, c.max)
			}
		})
	}
}
