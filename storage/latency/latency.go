// Package latency defines the histogram buckets in which daemons count the latency of operations.
//
// There are four buckets per doubling, from 1 µs to 2^31 µs (36 minutes), so a quantile is overestimated by at most
// 25 %. Messages refer to buckets by number, so the buckets must never change.
package latency

import (
	"math/bits"
	"time"
)

const (
	// Steps is the number of buckets per doubling.
	Steps = 4
	// Buckets is the total number of buckets.
	Buckets = 32 * Steps
)

// Bucket returns the bucket of a duration.
func Bucket(d time.Duration) int {
	us := uint64(max(d/time.Microsecond, 1))
	octave := bits.Len64(us) - 1
	step := (us << 2 >> octave) & (Steps - 1) // the two bits after the leading one
	return min(octave*Steps+int(step), Buckets-1)
}

// Upper returns the upper bound of bucket i.
func Upper(i int) time.Duration {
	octave, step := i/Steps, i%Steps
	return time.Duration((uint64(Steps+step+1)<<octave)/Steps) * time.Microsecond
}

// Quantile returns the latency that a fraction q of the operations did not exceed. It returns 0 if the counts sum to
// less than half an operation.
func Quantile(counts []float64, q float64) time.Duration {
	total := 0.0
	for _, n := range counts {
		total += n
	}
	if total < 0.5 {
		return 0
	}
	below := 0.0
	for i, n := range counts {
		below += n
		if below >= total*q && n > 0 {
			return Upper(i)
		}
	}
	return Upper(len(counts) - 1)
}
