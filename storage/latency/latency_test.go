package latency

import (
	"testing"
	"time"
)

// TestBuckets: each time is in the bucket that ends behind it.
func TestBuckets(t *testing.T) {
	for us := time.Duration(1); us < 1<<31; us += us/7 + 1 {
		i := Bucket(us * time.Microsecond)
		if end := Upper(i); end <= us*time.Microsecond-time.Microsecond || i > 0 && Upper(i-1) > us*time.Microsecond {
			t.Fatalf("%d µs is in bucket %d, from %v to %v", us, i, Upper(i-1), end)
		}
	}
	if Bucket(0) != 0 || Bucket(1<<62) != Buckets-1 {
		t.Error("what is out of range has no bucket")
	}
}
