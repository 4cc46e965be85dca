package qos

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/latency"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

func TestCounts(t *testing.T) {
	var ms Meters
	m := ms.Of(1)
	ms.Of(2) // opened and never used
	m.End(m.Begin()-time.Hour, Read, 4096)
	first := ms.Counts()
	if len(first) != 1 || first[1].Operations != [2]uint64{1, 0} || first[1].Latencies[latency.Bucket(time.Hour)] != 1 {
		t.Fatalf("%+v", first)
	}
	m.Begin()
	m.End(m.Begin(), Write, 512)
	m.Held(time.Second)
	c := ms.Counts()[1].Since(first[1])
	if c.Operations != [2]uint64{0, 1} || c.Bytes != [2]uint64{0, 512} || c.Waiting != 1 || c.Held != time.Second || c.Latencies[latency.Bucket(time.Hour)] != 0 {
		t.Fatalf("%+v", c)
	}
	ms.Keep(func(id layout.VolumeID) bool { return id != 1 })
	m = ms.Of(1)
	m.End(m.Begin(), Read, 512)
	if c := ms.Counts()[1].Since(first[1]); c.Bytes != [2]uint64{512, 0} || c.Waiting != 0 {
		t.Fatalf("a volume that is exported again: %+v", c)
	}
}

// BenchmarkOperation measures the cost of counting for one operation.
func BenchmarkOperation(b *testing.B) {
	var m Meter
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			m.End(m.Begin(), Read, 4096)
		}
	})
}
