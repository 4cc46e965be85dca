package volume_test

import (
	"context"
	"math"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// waitsAfter calls Waits once a second, as a gateway does, and checks the last result.
func waitsAfter(t *testing.T, h *volume.Handle, seconds int, want ...volume.Wait) {
	t.Helper()
	var got []volume.Wait
	for range seconds {
		time.Sleep(time.Second)
		synctest.Wait()
		got = h.Waits()
	}
	if !slices.Equal(got, want) {
		t.Errorf("the waits are %+v, want %+v", got, want)
	}
}

// dropCopyset makes a copyset stop responding.
func (n *network) dropCopyset(id layout.CopysetID) {
	n.change(func() {
		n.drop = func(_ layout.ChunkserverID, r *chunkwire.Request) bool { return r.Copyset == id }
	})
}

// TestWaitAmongOtherOperations: the operations that succeed do not hide one that waits.
func TestWaitAmongOtherOperations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, time.Second, 256*mib)
		h := n.open(1, alwaysWanted)
		n.dropCopyset(2)
		n.load(h.WriteAt, 4096, 2, 1, 3)
		n.wg.Go(func() { h.WriteAt(n.ctx, zeroes[:4096], in(2)) })
		waitsAfter(t, h, 20, volume.Wait{Age: 20 * time.Second, Copyset: 2})
		n.change(func() {
			n.leaders[2] = 1
			n.drop = func(cs layout.ChunkserverID, _ *chunkwire.Request) bool { return cs == 2 }
		})
		waitsAfter(t, h, 10)
	})
}

// TestMovingQueueIsNoWait: each command takes 16 s, but one of them completes every 250 ms.
func TestMovingQueueIsNoWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 250*time.Millisecond, 256*mib)
		h := n.open(1, alwaysWanted)
		n.load(h.WriteAt, mib, 64)
		for range 40 {
			time.Sleep(time.Second)
			for _, w := range h.Waits() {
				if w.Age >= 3*time.Second {
					t.Fatalf("a write has made no progress for %v", w.Age)
				}
			}
		}
	})
}

// TestWaitOutlastsAborts: a host with a short timeout keeps aborting and retrying a command.
func TestWaitOutlastsAborts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, gigabit, 256*mib)
		h := n.open(1, alwaysWanted)
		n.dropCopyset(2)
		for range 3 {
			ctx, cancel := context.WithTimeout(n.ctx, 4*time.Second)
			h.ReadAt(ctx, make([]byte, 4096), in(2))
			cancel()
		}
		waitsAfter(t, h, 1, volume.Wait{Read: true, Age: 13 * time.Second, Aborted: true, AbortedFor: time.Second, Copyset: 2})
		waitsAfter(t, h, 15)
	})
}

// TestSilentInitiatorIsNoWait: an operation that waits for its liveness check is not held up by the cluster.
func TestSilentInitiatorIsNoWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, gigabit, 256*mib)
		g := newGate()
		h := n.open(1, g.proof)
		g.close()
		n.client.CountHang()
		ctx, cancel := context.WithCancel(n.ctx)
		n.wg.Go(func() { h.WriteAt(ctx, zeroes[:4096], 0) })
		<-g.come
		waitsAfter(t, h, 20)
		cancel()
		waitsAfter(t, h, 1)
	})
}

// TestWaitEndsWithItsInitiator: a host has left a stalled command behind, whose retry waits for a liveness check.
func TestWaitEndsWithItsInitiator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, gigabit, 256*mib)
		g := newGate()
		h := n.open(1, g.proof)
		n.dropCopyset(2)
		ctx, cancel := context.WithCancel(n.ctx)
		n.wg.Go(func() { h.WriteAt(ctx, zeroes[:4096], in(2)) })
		waitsAfter(t, h, 12, volume.Wait{Age: 12 * time.Second, Copyset: 2})
		g.close()
		n.client.CountHang()
		waitsAfter(t, h, 20)
		cancel()
		waitsAfter(t, h, 1)
	})
}

// TestLongOperationIsNoWait: an operation with many pieces makes progress with each batch.
func TestLongOperationIsNoWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 500*time.Millisecond, 256*mib)
		h := n.client.Open(&layout.Map{
			Volume: 1, Size: 32 * mib, ChunkSize: 16 * mib, StripeUnit: 4096, StripeCount: 2,
			Ranges: []layout.Range{{Chunks: 2, Copysets: []layout.CopysetID{1, 2}}},
		}, "iqn.a", 0, alwaysWanted)
		done := make(chan error, 1)
		go func() { done <- h.WriteAt(n.ctx, zeroes[:8*mib], 0) }()
		waitsAfter(t, h, 10)
		if len(done) > 0 {
			t.Error("the write is too short for this test")
		}
		must(t, <-done)
	})
}

// firmware replies to no ping. It passes the liveness checks that had begun when it was made to retry its command.
type firmware struct{ clock, proven atomic.Int64 }

// firmwareProof is a liveness check of a firmware. at is the logical time of the first Await.
type firmwareProof struct {
	host *firmware
	at   atomic.Int64
}

func (p *firmwareProof) Await(ctx context.Context) error {
	p.at.CompareAndSwap(0, p.host.clock.Add(1))
	if p.at.Load() > p.host.proven.Load() {
		<-ctx.Done()
	}
	return context.Cause(ctx)
}

// TestOneRetryAfterHang: a hang finds a command in flight. UEFI tries it only twice, so the retry must need no further check.
func TestOneRetryAfterHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, gigabit, 256*mib)
		host := &firmware{}
		host.proven.Store(math.MaxInt64)
		h := n.open(1, func() volume.Proof { return &firmwareProof{host: host} })
		n.dropCopyset(2)
		ctx, abort := context.WithCancel(n.ctx)
		n.wg.Go(func() { h.ReadAt(ctx, make([]byte, 4096), in(2)) })
		time.Sleep(time.Second)

		host.proven.Store(host.clock.Load())
		n.client.CountHang()
		time.Sleep(10 * time.Second)
		abort()
		host.proven.Store(host.clock.Load())

		ctx, cancel := context.WithTimeout(n.ctx, time.Second)
		defer cancel()
		must(t, h.ReadAt(ctx, make([]byte, 4096), in(1)))
	})
}
