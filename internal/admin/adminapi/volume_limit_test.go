package adminapi

import (
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// TestLimitFields: saving the console's form without an edit changes nothing, even for values that a table rounds.
func TestLimitFields(t *testing.T) {
	for _, l := range []*metav1.VolumeLimit{
		{BurstMs: 1000, Weight: 5},
		{Iops: 5000, BytesPerSecond: 200 << 20, BurstMs: 60_000, Weight: 100},
		{BytesPerSecond: 125_000_001, BurstMs: 1001, Weight: 10_000},
	} {
		q, err := NewLimitFields(l).Request("v")
		if err != nil || q.GetIops() != l.GetIops() || q.GetBytesPerSecond() != l.GetBytesPerSecond() || q.GetBurstMs() != l.GetBurstMs() || q.GetWeight() != l.GetWeight() {
			t.Errorf("%v: %v, %v", l, q, err)
		}
	}
}
