// Package latency has the buckets in which daemons count the times of operations.
//
// There are four buckets for each doubling of the time, from 1 µs to 2^31 µs (36 minutes). So a quantile is at most a
// quarter too high. Messages name buckets by their numbers, so the buckets never change.
package latency

import (
	"math/bits"
	"time"
)

const (
	// Steps is the number of buckets for a doubling.
	Steps = 4
	// Buckets is the number of all buckets.
	Buckets = 32 * Steps
)

// Bucket returns the bucket of a time.
func Bucket(d time.Duration) int {
	us := uint64(max(d/time.Microsecond, 1))
	octave := bits.Len64(us) - 1
	step := (us << 2 >> octave) & (Steps - 1) // the two bits behind the first
	return min(octave*Steps+int(step), Buckets-1)
}

// Upper returns the time at which a bucket ends.
func Upper(i int) time.Duration {
	octave, step := i/Steps, i%Steps
	return time.Duration((uint64(Steps+step+1)<<octave)/Steps) * time.Microsecond
}

// Quantile returns the time that a share q of the operations did not exceed. Less than half an operation counts as
// none, and gives 0.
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
		if below += n; below >= total*q && n > 0 {
			return Upper(i)
		}
	}
	return Upper(len(counts) - 1)
}
