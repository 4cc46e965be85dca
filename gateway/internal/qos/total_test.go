package qos

import (
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestTotalNeverFalls: Prometheus would take a lower total for a restart, and count all operations again.
func TestTotalNeverFalls(t *testing.T) {
	var ms Meters
	for _, id := range []layout.VolumeID{1, 1, 2} {
		m := ms.Of(id)
		m.End(m.Begin(), Write, 512)
	}
	ms.Of(3)
	before := ms.Total()
	ms.Keep(func(id layout.VolumeID) bool { return id == 2 })
	count := uint64(0)
	for _, n := range before.Latencies {
		count += n
	}
	if after := ms.Total(); count != 3 || *after != *before {
		t.Errorf("%d operations; the total was %v, and is %v", count, before, after)
	}
}
