package topology_test

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestRebalancingSurvivesAFailover: the next metaserver knows that rebalancing has started, and estimates the sizes of
// the copysets until their leaders report.
func TestRebalancingSurvivesAFailover(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		const data, kept = 1 << 37, 1 << 36
		l := newTimeline(t)
		l.options.Limits.Balance = true
		l.Topology = must(topology.Open(t.Context(), l.options))(t)
		l.SetProvisioned(func() map[layout.CopysetID]uint64 { return map[layout.CopysetID]uint64{1: 7} })
		must(l.Chunkservers.Register(t.Context(), topology.Registration{UUID: [16]byte{4}, Address: "127.0.0.1:4", Zone: "c", Capacity: 1 << 40}))(t)
		step := func(usage bool) *placement.Cluster {
			l.now = l.now.Add(time.Second)
			for id := layout.ChunkserverID(1); id <= 4; id++ {
				b := l.beat(id)
				b.Used = uint64(len(b.Copysets)) * (data + kept)
				for i := 0; usage && i < len(b.Copysets); i++ {
					b.Copysets[i].Usage = map[layout.VolumeID]uint64{1: data}
					b.Copysets[i].Kept = map[layout.VolumeID]placement.VersionUsage{2: {Bytes: kept}}
				}
				must(l.Chunkservers.Heartbeat(t.Context(), b))(t)
			}
			if err := l.Tick(t.Context()); err != nil {
				t.Fatal(err)
			}
			return l.View().Placement
		}
		c := step(false)
		if s := c.Copysets[0]; !s.Estimated || s.Bytes != data+kept || l.operations() != 0 || len(c.Copysets) != 2 {
			t.Fatalf("before the sizes are reported: %+v, %d operations, %d copysets", s, l.operations(), len(c.Copysets))
		}
		c = step(true)
		if s := c.Copysets[0]; s.Estimated || s.Bytes != data+kept || s.Provisioned != 7 || l.operations() != 1 || len(c.Copysets) != 2 {
			t.Fatalf("after the sizes are reported: %+v, %d operations, %d copysets", s, l.operations(), len(c.Copysets))
		}
		l.Topology = must(topology.Open(t.Context(), l.options))(t)
		c = step(false)
		if !c.Balancing[topology.DefaultPool] {
			t.Error("the next metaserver does not continue rebalancing")
		}
	})
}
