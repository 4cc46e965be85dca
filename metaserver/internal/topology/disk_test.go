package topology_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// transfers are the copysets that a chunkserver was last told to hand over.
func (l *timeline) transfers(id layout.ChunkserverID) int {
	n := 0
	for _, o := range l.advice[id].Orders {
		if o.Action == placement.ActionTransfer {
			n++
		}
	}
	return n
}

// TestSlowDisk: chunkserver 1 leads all copysets. When its disk becomes slow it is told within five heartbeats to hand over
// all of them at once, and that it is slow, until it has been well for half a minute.
func TestSlowDisk(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		l := newTimeline(t)
		ok := placement.Disk{Syncs: 500, SyncP50: 2 * time.Millisecond}
		for id := range layout.ChunkserverID(4) {
			l.disks[id] = ok
		}
		for range 5 {
			l.step(time.Second)
		}
		if l.advice[1].Slow || l.transfers(1) != 0 {
			t.Fatalf("a good disk: %+v", l.advice[1])
		}
		l.disks[1] = placement.Disk{Syncs: 3, SyncP50: 600 * time.Millisecond}
		steps := 0
		for ; steps < 20 && l.transfers(1) < len(l.Copysets.Members()); steps++ {
			l.step(time.Second)
		}
		if steps > 5 || !l.advice[1].Slow || l.advice[2].Slow || l.transfers(2) != 0 {
			t.Errorf("after %d heartbeats: %+v", steps, l.advice)
		}
		v := l.View()
		if why := v.Chunkservers[0].Slow; !strings.Contains(why, "600ms, compared with 2ms on other disks") || v.Chunkservers[1].Slow != "" {
			t.Errorf("why: %q", why)
		}
		l.disks[1] = ok
		for steps = 0; steps < 60 && l.advice[1].Slow; steps++ {
			l.step(time.Second)
		}
		if steps < 28 || steps > 33 || l.transfers(1) != 0 {
			t.Errorf("well after %d heartbeats, %+v", steps, l.advice[1])
		}
		l.disks[1] = placement.Disk{Stalled: 2 * time.Second}
		for steps = 0; steps < 20 && !l.advice[1].Slow; steps++ {
			l.step(time.Second)
		}
		if steps > 2 {
			t.Errorf("a disk that does not answer was seen after %d heartbeats", steps)
		}
		l.step(time.Second) // the other disks have time to report a stall too
		l.step(time.Second)
		if n := l.transfers(1); n < len(l.Copysets.Members()) {
			t.Errorf("%d leaders move off a disk that does not answer", n)
		}
	})
}

// TestAllDisksSlow: all disks stall, one before the others. Each is reported as slow, and no leader moves.
func TestAllDisksSlow(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		l := newTimeline(t)
		stalled := placement.Disk{Stalled: 2 * time.Second}
		l.disks[1] = stalled
		l.step(time.Second)
		l.disks[2] = stalled
		l.disks[3] = stalled
		for i := range 40 {
			l.step(time.Second)
			if n := l.transfers(1); n > 0 {
				t.Fatalf("%d leaders move after %d heartbeats", n, i)
			}
		}
		for _, c := range l.View().Chunkservers {
			if c.Slow == "" {
				t.Errorf("chunkserver %d is not slow", c.ID)
			}
		}
	})
}

// TestFailedDiskOnlyMoves: a chunkserver whose disk has failed is told to hand over what it still leads, and nothing that needs
// a disk.
func TestFailedDiskOnlyMoves(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		l := newTimeline(t)
		fails := func(id layout.ChunkserverID, digest byte) []placement.Order {
			t.Helper()
			var orders []placement.Order
			for _, failure := range []string{"", "gone"} { // the second time it has failed
				b := l.beat(id)
				b.DiskError = failure
				for i := range b.Copysets {
					r := &b.Copysets[i]
					r.Digest = placement.Digest{Peer: r.ReplicaReport.Peer, Index: 7, Format: 1, Sum: [16]byte{digest}}
				}
				a := must(l.Chunkservers.Heartbeat(t.Context(), b))(t)
				if len(a.Orders) == 0 && failure == "" && digest > 1 {
					t.Fatalf("chunkserver %d is told nothing", id)
				}
				orders = a.Orders
			}
			return orders
		}
		l.disks[1] = placement.Disk{Stalled: 2 * time.Second}
		for range 20 {
			l.step(time.Second)
			if l.transfers(1) == len(l.Copysets.Members()) {
				break
			}
		}
		moves := fails(1, 1)
		for _, o := range moves {
			if o.Action != placement.ActionTransfer {
				t.Errorf("it is told %v", o)
			}
		}
		if len(moves) != len(l.Copysets.Members()) {
			t.Errorf("%d of %d leaders are to be moved", len(moves), len(l.Copysets.Members()))
		}
		fails(3, 1)
		if orders := fails(2, 2); len(orders) != 0 { // it holds something else, and is to distrust that
			t.Errorf("it is told %v", orders)
		}
		if v := l.View(); v.Chunkservers[1].DiskError != "gone" {
			t.Errorf("disk error %q", v.Chunkservers[1].DiskError)
		}
	})
}

// TestOlderDirectory: a directory that has not come as far as it was told to have is refused, at registration and while it
// serves, also by the metaserver that becomes active next.
func TestOlderDirectory(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		l := newTimeline(t)
		ctx := t.Context()
		reg := topology.Registration{ID: 1, Cluster: l.Cluster(), UUID: [16]byte{1}, Address: "127.0.0.1:1", Zone: "a", Capacity: 1 << 40}
		register := func(tp *topology.Topology, generation uint64) error {
			r := reg
			r.Generation = generation
			_, err := tp.Chunkservers.Register(ctx, r)
			return err
		}
		beat := func(tp *topology.Topology, generation uint64) error {
			b := l.beat(1)
			b.Generation = generation
			_, err := tp.Chunkservers.Heartbeat(ctx, b)
			return err
		}
		taken := func(what string, err error) {
			t.Helper()
			if err != nil {
				t.Errorf("%s: %v", what, err)
			}
		}
		refused := func(what string, err error) {
			t.Helper()
			if !apierr.Is(err, apierr.Denied) || !strings.Contains(err.Error(), "older copy") {
				t.Errorf("%s: %v", what, err)
			}
		}
		taken("the first registration", register(l.Topology, 7))
		taken("its heartbeat", beat(l.Topology, 8))
		taken("registered again", register(l.Topology, 8))
		refused("a copy", register(l.Topology, 7))
		refused("a copy that started without a metaserver", beat(l.Topology, 7))
		taken("the real one", beat(l.Topology, 9))
		taken("no generation is reported", beat(l.Topology, 0))
		taken("no generation is reported", register(l.Topology, 0))
		taken("a long run", beat(l.Topology, 30))
		next := must(topology.Open(ctx, l.options))(t)
		refused("a copy, at the next metaserver", register(next, 20))
		taken("the real one, at the next metaserver", register(next, 30))
	})
}
