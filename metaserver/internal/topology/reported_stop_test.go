package topology_test

import (
	"context"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestReportedStop: a chunkserver is down as soon as it has reported its stop, and its replicas stay for recover-after.
func TestReportedStop(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		const id, recoverAfter = layout.ChunkserverID(3), 20 * time.Second
		l := newTimeline(t)
		l.options.Limits.RecoverAfter = recoverAfter
		l.Topology = must(topology.Open(context.Background(), l.options))(t)
		spare := must(l.Chunkservers.Register(t.Context(), topology.Registration{UUID: [16]byte{4}, Address: "127.0.0.1:4", Zone: "c", Capacity: 1 << 40}))(t)
		step := func(d time.Duration) {
			l.now = l.now.Add(d)
			must(l.Chunkservers.Heartbeat(t.Context(), l.beat(spare)))(t)
			l.step(0)
		}
		beat := func(run uint64, stopping bool) (up bool) {
			b := l.beat(id)
			b.Run, b.Stopping = run, stopping
			must(l.Chunkservers.Heartbeat(t.Context(), b))(t)
			return l.View().Chunkservers[id-1].Up
		}
		l.silent[id] = true
		step(time.Second)
		if !beat(11, false) || beat(11, true) {
			t.Error("it is not up before the stop and down after it")
		}
		if beat(11, false) {
			t.Error("a heartbeat that was on its way makes it up again")
		}
		if !beat(12, false) || beat(12, true) {
			t.Error("the next process is not up before its stop and down after it")
		}
		for range recoverAfter / time.Second {
			step(time.Second)
			if l.operations() > 0 {
				t.Fatal("a rebuild begins before recover-after")
			}
		}
		step(time.Second)
		step(time.Second)
		if l.operations() == 0 {
			t.Error("no rebuild begins after recover-after")
		}
	})
}
