package volume_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestLongStuckDoesNotHoldOthers: a copyset has been stuck for long, and its chunkserver has had nothing else to
// respond to. A request to another copyset of that chunkserver still gets its turn soon.
func TestLongStuckDoesNotHoldOthers(t *testing.T) {
	for name, c := range map[string]struct{ size, depth int }{"large": {mib, 32}, "small": {4096, 256}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNetwork(t, gigabit, 256*mib)
				stuck, h := n.open(1, alwaysWanted), n.open(2, alwaysWanted)
				n.change(func() {
					n.drop = func(cs layout.ChunkserverID, r *chunkwire.Request) bool { return cs == 1 && r.Copyset == 1 }
				})
				n.load(stuck.WriteAt, c.size, c.depth, 1)
				for range 3 {
					time.Sleep(15500 * time.Millisecond)
					ctx, cancel := context.WithTimeout(n.ctx, time.Minute)
					began := time.Now()
					err := h.WriteAt(ctx, zeroes[:c.size], in(4))
					cancel()
					if took := time.Since(began); err != nil || took > 400*time.Millisecond {
						t.Errorf("the write took %v: %v", took, err)
					}
				}
			})
		})
	}
}

// TestOldDelayDoesNotDelayFailover: one slow response long ago does not make a large request wait longer for a leader
// that has stopped responding.
func TestOldDelayDoesNotDelayFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, gigabit, 256*mib)
		h := n.open(1, alwaysWanted)
		must(t, h.WriteAt(n.ctx, zeroes[:mib], 0))
		time.Sleep(time.Minute)
		n.change(func() { n.free = time.Now().Add(1400 * time.Millisecond) })
		must(t, h.WriteAt(n.ctx, zeroes[:mib], 0))
		time.Sleep(time.Minute)
		n.change(func() {
			n.leaders[1] = 2
			n.drop = func(cs layout.ChunkserverID, _ *chunkwire.Request) bool { return cs == 1 }
		})
		began := time.Now()
		must(t, h.WriteAt(n.ctx, zeroes[:mib], 0))
		if took := time.Since(began); took > 1600*time.Millisecond {
			t.Errorf("the write took %v", took)
		}
	})
}

// TestStuckDoesNotUseUpShare: the requests that wait for a stuck copyset do not take their volume's turns, so its other
// copysets keep their share beside a busy volume.
func TestStuckDoesNotUseUpShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, gigabit, 256*mib)
		h, other := n.open(1, alwaysWanted), n.open(2, alwaysWanted)
		n.change(func() {
			n.drop = func(cs layout.ChunkserverID, r *chunkwire.Request) bool { return cs == 1 && r.Copyset == 1 }
		})
		n.load(h.WriteAt, mib, 128, 1)
		n.load(h.WriteAt, mib, 8, 4)
		n.load(other.WriteAt, mib, 8, 4)
		if all := n.watch(6 * time.Second); 2*count(all, of(1)) < count(all, of(2)) {
			t.Errorf("%d writes, and %d of the other volume", count(all, of(1)), count(all, of(2)))
		}
	})
}
