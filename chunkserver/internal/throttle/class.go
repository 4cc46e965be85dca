package throttle

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/storage/latency"
)

const (
	// slowFactor is the multiple of the baseline above which an operation is slow. The histogram overestimates the
	// baseline by up to a quarter, so the limit stays below twice the true value.
	slowFactor = 1.5
	// A batch of the baseline is complete once it has batchMin operations and is batchAge old.
	batchMin, batchAge = 50, 300 * time.Millisecond
	// batches is the number of batches of which the baseline is the median. It thus follows a new workload after three
	// batches, and ignores a stall.
	batches = 5
)

// quantiles are those that the Controller protects.
var quantiles = [...]float64{0.5, 0.99}

// class has the baseline of one Class, and the operations of the current window.
type class struct {
	// open counts the operations of the incomplete batch by latency: size of them, the first at opened.
	open   [latency.Buckets]float64
	size   int
	opened time.Time
	// past has the quantiles of the last batches, and complete counts all batches.
	past     [len(quantiles)][batches]time.Duration
	complete int
	// limits has the latency above which an operation is slow, or 0 without a baseline.
	limits [len(quantiles)]time.Duration

	all  int
	slow [len(quantiles)]int
}

// learn adds an operation that no transfer has delayed to the baseline.
func (k *class) learn(now time.Time, took time.Duration) {
	k.closeBatch(now)
	if k.size == 0 {
		k.opened = now
	}
	k.open[latency.Bucket(took)]++
	k.size++
}

// closeBatch moves the open batch to the past ones if it is complete.
func (k *class) closeBatch(now time.Time) {
	if k.size < batchMin || now.Sub(k.opened) < batchAge {
		return
	}
	for i, q := range quantiles {
		k.past[i][k.complete%batches] = latency.Quantile(k.open[:], q)
	}
	k.complete++
	clear(k.open[:])
	k.size = 0
}

// count adds an operation to the window.
func (k *class) count(took time.Duration) {
	k.all++
	for i, limit := range k.limits {
		if took > limit {
			k.slow[i]++
		}
	}
}

// judge ends a window. It returns the change of the level that the class asks for, which is negative if too many of its
// operations were slow.
func (k *class) judge(now time.Time, elapsed time.Duration) float64 {
	k.closeBatch(now)
	step := riseMax
	for i, q := range quantiles {
		allowed := max(float64(k.all)*(1-q), slowPerSecond*elapsed.Seconds())
		step = min(step, riseMax*(allowed-float64(k.slow[i]))/max(allowed, 1))
		k.limits[i] = time.Duration(slowFactor * float64(k.baseline(i)))
		k.slow[i] = 0
	}
	k.all = 0
	return step
}

// baseline returns quantile number i. Until a batch is complete, the open one stands in.
func (k *class) baseline(i int) time.Duration {
	if k.complete == 0 {
		return latency.Quantile(k.open[:], quantiles[i])
	}
	past := k.past[i]
	known := past[:min(k.complete, batches)]
	slices.Sort(known)
	return known[(len(known)-1)/2]
}
