package diskwatch

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/storage/latency"
)

// usualDecay is the share of a sample's weight that is left after one Tick.
var usualDecay = math.Pow(0.5, 1.0/usualLife)

// counts is a histogram's content.
type counts [latency.Buckets]uint32

// histogram counts operations by latency. It is safe for concurrent use.
type histogram [latency.Buckets]atomic.Uint32

func (h *histogram) add(d time.Duration) { h[latency.Bucket(d)].Add(1) }

// take returns the counts and resets them.
func (h *histogram) take() (c counts) {
	for i := range h {
		if h[i].Load() != 0 {
			c[i] = h[i].Swap(0)
		}
	}
	return c
}

// summary aggregates spans.
func summary(all ...[spans]counts) Latency {
	var sum [latency.Buckets]float64
	l := Latency{}
	for _, last := range all {
		for _, c := range last {
			for i, n := range c {
				sum[i] += float64(n)
				l.Count += int(n)
			}
		}
	}
	l.P50, l.P99 = latency.Quantile(sum[:], 0.5), latency.Quantile(sum[:], 0.99)
	return l
}
