package gateway

import (
	"slices"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/qos"
	"github.com/ashlar-storage/ashlar/storage/latency"
)

// TestLatencyBuckets: histogram_quantile returns at most the upper bound of an operation's bucket.
func TestLatencyBuckets(t *testing.T) {
	for every, factor := range map[int]float64{gatewayBucketEvery: 1.25, volumeBucketEvery: 2} {
		for took := 64 * time.Microsecond; took < 16*time.Second; took += took / 10 {
			var n qos.Counts
			n.Latencies[latency.Bucket(took)] = 1
			count, bounds := buckets(&n, every)
			var holding []float64
			for bound, below := range bounds {
				if below == 1 {
					holding = append(holding, bound)
				}
			}
			if bound := slices.Min(holding); count != 1 || bound < took.Seconds() || bound > took.Seconds()*factor*1.0001 {
				t.Errorf("%v is counted %d times, up to %v s; want at most %v times as much", took, count, bound, factor)
			}
		}
	}
	_, bounds := buckets(&qos.Counts{}, volumeBucketEvery)
	for bound := 64 * time.Microsecond; bound < 17*time.Second; bound *= 4 { // queries may name the bounds of earlier releases
		if _, ok := bounds[bound.Seconds()]; !ok {
			t.Errorf("no bucket ends at %v", bound)
		}
	}
}
