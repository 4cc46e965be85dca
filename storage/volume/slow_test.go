package volume_test

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestSlowSyncs: on slow disks each write is sent once, and completes in a few syncs, however many there are.
func TestSlowSyncs(t *testing.T) {
	for _, each := range []time.Duration{500 * time.Millisecond, 2 * time.Second, 5 * time.Second} {
		for _, c := range []struct{ size, depth, syncs int }{{4096, 1, 2}, {4096, 128, 4}, {mib, 1, 2}, {mib, 32, 6}} {
			t.Run(fmt.Sprintf("%v/%dx%d", each, c.depth, c.size), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { slowSyncs(t, each, c.size, c.depth, c.syncs) })
			})
		}
	}
}

func slowSyncs(t *testing.T, each time.Duration, size, depth, syncs int) {
	const rounds = 5
	n := newNetwork(t, 0, 256*mib)
	h := n.open(1, alwaysWanted)
	n.change(func() { n.sync = each })
	defer time.AfterFunc(time.Hour, n.stop).Stop()
	var wg sync.WaitGroup
	for i := range depth {
		wg.Go(func() {
			for range rounds {
				began := time.Now()
				err := h.WriteAt(n.ctx, zeroes[:size], in(1+i%2*3))
				if took := time.Since(began); err != nil || took > time.Duration(syncs)*each {
					t.Errorf("a write took %v: %v", took, err)
					return
				}
			}
		})
	}
	wg.Wait()
	if sent := len(n.arrivals()); sent != rounds*depth {
		t.Errorf("%d writes were sent %d times", rounds*depth, sent)
	}
}

// TestSlowPiecesDoNotAddUp: the time of a write does not grow with its number of copysets, even if each piece has to wait
// for an epoch or is sent again. Otherwise the host would time out and change its path, which needs another epoch.
func TestSlowPiecesDoNotAddUp(t *testing.T) {
	const each, unit = 3 * time.Second, 64 << 10
	striped := &layout.Map{
		Volume: 1, Size: networkCopysets * 16 * mib, ChunkSize: 16 * mib, StripeUnit: unit, StripeCount: networkCopysets,
		Ranges: []layout.Range{{Chunks: networkCopysets, Copysets: []layout.CopysetID{1, 2, 3, 4, 5, 6}}},
	}
	for name, confirmed := range map[string]bool{"a new epoch": false, "new leaders": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNetwork(t, 0, 256*mib)
				h := n.client.Open(striped, "iqn.a", 0, alwaysWanted)
				data := zeroes[:networkCopysets*unit]
				if confirmed {
					must(t, h.WriteAt(n.ctx, data, 0))
				}
				before := len(n.arrivals())
				n.change(func() {
					n.sync = each
					for id := range layout.CopysetID(networkCopysets) {
						n.leaders[id+1] = layout.ChunkserverID((id+1)%3 + 1)
					}
				})
				began := time.Now()
				must(t, h.WriteAt(n.ctx, data, 0))
				if took := time.Since(began); took > 4*each {
					t.Errorf("the write took %v", took)
				}
				if sent := len(n.arrivals()) - before; sent != networkCopysets {
					t.Errorf("%d pieces were sent %d times", networkCopysets, sent)
				}
			})
		})
	}
}

// TestSlowLeaderHangs: a leader that has confirmed for a while is given up as quickly as any other.
func TestSlowLeaderHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const hangsAfter = 4200 * time.Millisecond
		n := newNetwork(t, 0, 256*mib)
		h := n.open(1, alwaysWanted)
		n.change(func() {
			n.drop = func(cs layout.ChunkserverID, r *chunkwire.Request) bool { return cs == 1 && r.Op == chunkwire.Write }
		})
		time.AfterFunc(hangsAfter, func() {
			n.change(func() {
				n.leaders[1] = 2
				n.drop = func(cs layout.ChunkserverID, _ *chunkwire.Request) bool { return cs == 1 }
			})
		})
		began := time.Now()
		must(t, h.WriteAt(n.ctx, zeroes[:4096], 0))
		if took := time.Since(began); took < hangsAfter || took > hangsAfter+1500*time.Millisecond {
			t.Errorf("the write took %v", took)
		}
	})
}
