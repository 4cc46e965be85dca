package chunkserver

import (
	"testing"
	"testing/synctest"
	"time"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
)

// TestPaceReportsLoadOfHosts: the load follows the number of requests, whatever their latency, and ends with them.
func TestPaceReportsLoadOfHosts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pace := &imagePace{}
		v := &versionService{p: &parts{pace: pace}}
		for _, c := range []struct {
			iops int
			load uint32
		}{{0, 0}, {20, 20}, {5000, 100}, {20, 20}, {0, 0}} {
			for range 3 {
				pace.Timings(make([]chunkwire.Timing, c.iops))
				pace.appended(1<<20, time.Second) // a worker's own write
				time.Sleep(time.Second)
			}
			a, err := v.Pace(t.Context(), &chunkv1.PaceRequest{})
			if err != nil || a.GetLoadPercent() != c.load {
				t.Errorf("%d IOPS: %v, %v, want a load of %d", c.iops, a, err, c.load)
			}
		}
	})
}
