package volume_test

import (
	"context"
	"errors"
	"math"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// gigabit is the time that 1 MiB takes at about 1 Gbit/s.
const gigabit = 9 * time.Millisecond

// TestDeepQueueIsNotRetried: with far more outstanding than the network carries within an attempt, each request is sent
// once and the network stays busy.
func TestDeepQueueIsNotRetried(t *testing.T) {
	for name, c := range map[string]struct {
		read   bool
		perMiB time.Duration
		depth  int
		// learn is the time after which the client must know how slow the network is.
		learn time.Duration
	}{
		"writes": {false, gigabit, 256, 0}, "reads": {true, gigabit, 256, 0},
		"one request for each chunkserver takes longer than an attempt": {false, 700 * time.Millisecond, 24, 20 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNetwork(t, c.perMiB, 256*mib)
				h := n.open(1, alwaysWanted)
				var done atomic.Int64
				n.load(func(ctx context.Context, p []byte, off int64) error {
					defer done.Add(1)
					if c.read {
						return h.ReadAt(ctx, p, off)
					}
					return h.WriteAt(ctx, p, off)
				}, mib, c.depth)
				const capacity = 800
				time.Sleep(c.learn + c.perMiB/2)
				before := done.Load()
				time.Sleep(capacity * c.perMiB)
				if got := done.Load() - before; got < capacity*95/100 {
					t.Errorf("%d operations are done; the network carries %d", got, capacity)
				}
				type identity struct {
					layout.CopysetID
					layout.Seq
				}
				all := n.arrivals()
				seen := map[identity]bool{}
				from := all[0].at.Add(c.learn)
				for _, a := range all {
					id := (identity{a.Copyset, a.Seq})
					if !c.read && !a.at.Before(from) {
						if seen[id] {
							t.Fatalf("write %v was sent twice", id)
						}
						seen[id] = true
					}
				}
			})
		})
	}
}

// TestSmallRequestsPass: a small request goes ahead of all waiting large ones, and finds a short queue at the
// chunkservers. The neighbour has more outstanding than the client's limit on bytes in flight.
func TestSmallRequestsPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, gigabit, 16*mib)
		h, neighbour := n.open(1, alwaysWanted), n.open(2, alwaysWanted)
		n.load(neighbour.WriteAt, mib, 128)
		time.Sleep(time.Second)
		block := make([]byte, 4096)
		for i := range 24 {
			began := time.Now()
			from := len(n.arrivals())
			id := layout.VolumeID(1)
			off := in(i%networkCopysets + 1)
			switch i % 4 {
			case 0:
				must(t, h.WriteAt(n.ctx, block, off))
			case 1:
				must(t, h.ReadAt(n.ctx, block, off))
			case 2:
				must(t, swap(n.ctx, h, block[:512], block[:512], off))
			case 3:
				id = 2
				must(t, swap(n.ctx, neighbour, block[:512], block[:512], off))
			}
			if count(n.arrivals()[from:], func(a *arrival) bool {
				return a.Chunk.Volume == id && a.Length < mib && a.at.Equal(began) && a.behind <= 9
			}) != 1 {
				t.Fatalf("request %d waited in the client, or behind more than 9 others", i)
			}
		}
	})
}

// TestWeights: busy volumes get the cost of their requests in proportion to their weights, whatever their depths and
// sizes, and whether the window or the limit on bytes in flight is the bottleneck.
func TestWeights(t *testing.T) {
	type load struct{ weight, size, depth int }
	for name, c := range map[string]struct {
		inFlight int64
		perMiB   time.Duration
		loads    [2]load
	}{
		"depths":         {256 * mib, gigabit, [2]load{{100, mib, 24}, {100, mib, 192}}},
		"weights":        {256 * mib, gigabit, [2]load{{300, mib, 48}, {100, mib, 48}}},
		"sizes":          {256 * mib, gigabit, [2]load{{100, 128 << 10, 192}, {200, mib, 48}}},
		"small floods":   {256 * mib, 10 * gigabit, [2]load{{200, 4096, 300}, {100, 4096, 900}}},
		"small, large":   {256 * mib, gigabit, [2]load{{100, 32 << 10, 600}, {100, mib, 48}}},
		"client's limit": {mib, gigabit, [2]load{{300, mib, 12}, {100, mib, 48}}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNetwork(t, c.perMiB, c.inFlight)
				// The windows first measure their base delay on the idle network. Otherwise it would depend on the order in which
				// the goroutines start, until the next drain.
				var handles [2]*volume.Handle
				for i, l := range c.loads {
					n.client.SetWeight(layout.VolumeID(i+1), l.weight)
					handles[i] = n.open(layout.VolumeID(i+1), alwaysWanted)
					for copyset := range 3 {
						must(t, handles[i].WriteAt(n.ctx, zeroes[:l.size], in(copyset+1)))
					}
				}
				for i, l := range c.loads {
					n.load(handles[i].WriteAt, l.size, l.depth)
				}
				time.Sleep(time.Second)
				all := n.watch(2 * time.Second)
				var got [2]float64
				for i, l := range c.loads {
					got[i] = float64(count(all, of(layout.VolumeID(i+1)))*(l.size+16<<10)) / float64(l.weight)
				}
				if ratio := got[0] / got[1]; !(math.Abs(ratio-1) < 0.15) {
					t.Errorf("the first volume got %.2f times as much for its weight as the second", ratio)
				}
			})
		})
	}
}

// TestBurstsAreNoStall: on a slow network, each chunkserver is silent while the requests for the others pass. The client
// does not keep taking that for a stall and sending more, which would move its queue to the network, where weights do not count.
func TestBurstsAreNoStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 10*gigabit, 256*mib)
		handles := [2]*volume.Handle{n.open(1, alwaysWanted), n.open(2, alwaysWanted)}
		for _, h := range handles {
			for copyset := range 3 {
				must(t, h.WriteAt(n.ctx, zeroes[:4096], in(copyset+1)))
			}
		}
		for chunkserver := 1; chunkserver <= 3; chunkserver++ {
			for _, h := range handles {
				n.load(h.WriteAt, 4096, 200, chunkserver, chunkserver+3)
			}
			synctest.Wait()
		}
		time.Sleep(time.Second)
		const threeWindows = 3 * 52
		most := 0
		for _, a := range n.watch(3 * time.Second) { // the base delays are still those of the idle network
			most = max(most, a.behind)
		}
		if most == 0 || most > threeWindows {
			t.Errorf("up to %d requests are in flight; the smallest windows hold %d", most, threeWindows)
		}
	})
}

// TestLowWeightDoesNotTimeOut: the commands of the lowest weight beside the highest complete before a host gives up.
func TestLowWeightDoesNotTimeOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 3*gigabit, 256*mib)
		n.client.SetWeight(1, volume.WeightMin)
		n.client.SetWeight(2, volume.WeightMax)
		h := n.open(1, alwaysWanted)
		n.load(n.open(2, alwaysWanted).WriteAt, mib, 24)
		n.load(func(ctx context.Context, p []byte, off int64) error {
			ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
			defer cancel()
			return h.WriteAt(ctx, p, off)
		}, mib, 32)
		time.Sleep(20 * time.Second)
	})
}

// TestQueuedWriteObeysRule2: writes that wait while their initiator stops responding are sent for one more second at
// most, and do not hold the window. They are sent once the initiator responds again.
func TestQueuedWriteObeysRule2(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 10*gigabit, 256*mib)
		g := newGate()
		h, other := n.open(1, g.proof), n.open(2, alwaysWanted)
		must(t, h.Prove(n.ctx))
		const writes = 48
		errs := make(chan error, writes)
		g.close()
		for i := range writes {
			go func() { errs <- h.WriteAt(n.ctx, zeroes[:mib], in(i%networkCopysets+1)) }()
		}
		if sent := len(n.watch(time.Second + time.Microsecond)); sent == 0 || sent == writes {
			t.Fatalf("%d writes were sent in the first second", sent)
		}
		n.load(other.WriteAt, mib, 6)
		if all := n.watch(5 * time.Second); count(all, of(1)) != 0 || count(all, of(2)) < 40 {
			t.Errorf("%d late writes, and %d of another volume", count(all, of(1)), count(all, of(2)))
		}
		g.open()
		for range writes {
			must(t, <-errs)
		}
		if got := count(n.arrivals(), of(1)); got != writes {
			t.Errorf("%d requests for %d writes", got, writes)
		}
	})
}

// TestAbortFindsQueuedWrites: canceled writes leave the queue immediately and are never sent. Neither they nor the
// fence wait for the window.
func TestAbortFindsQueuedWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, gigabit, 256*mib)
		h := n.open(1, alwaysWanted)
		ctx, cancel := context.WithCancel(n.ctx)
		const writes = 64
		errs := make(chan error, writes)
		for range writes {
			go func() { errs <- h.WriteAt(ctx, zeroes[:mib], 0) }()
		}
		synctest.Wait()
		began := time.Now()
		fenced := make(chan struct{})
		cancel()
		h.Fence(func() { close(fenced) })
		<-fenced
		for range writes {
			if err := <-errs; !errors.Is(err, context.Canceled) {
				t.Fatal(err)
			}
		}
		if waited := time.Since(began); waited != 0 {
			t.Errorf("the abort waited for %v", waited)
		}
		must(t, h.WriteAt(n.ctx, zeroes[:mib], 0))
		if all := n.arrivals(); len(all) != 2 || all[1].behind != 0 {
			t.Errorf("%d requests; want one of the canceled writes, and after its response the next write", len(all))
		}
	})
}

// TestStuckDoesNotHoldOthers: with a deep queue for a copyset or a chunkserver that does not respond, the others keep
// the network busy, including the other copyset of the same chunkserver.
func TestStuckDoesNotHoldOthers(t *testing.T) {
	for name, c := range map[string]struct {
		drop   func(layout.ChunkserverID, *chunkwire.Request) bool
		others []int
	}{
		"copyset":     {func(cs layout.ChunkserverID, r *chunkwire.Request) bool { return cs == 1 && r.Copyset == 1 }, []int{4}},
		"chunkserver": {func(cs layout.ChunkserverID, _ *chunkwire.Request) bool { return cs == 1 }, []int{2, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNetwork(t, gigabit, 16*mib)
				stuck, h := n.open(1, alwaysWanted), n.open(2, alwaysWanted)
				n.change(func() { n.drop = c.drop })
				n.load(stuck.WriteAt, mib, 32, 1)
				n.load(h.WriteAt, mib, 4, c.others...)
				const capacity = 500
				if got := len(n.watch(capacity * gigabit)); got < capacity*85/100 {
					t.Errorf("%d writes; the network carries %d", got, capacity)
				}
			})
		})
	}
}

// TestQueueDoesNotDelayFailover: when a leader stops responding, all requests reach the new one after one attempt,
// whether they were in flight or waiting, and whether or not the chunkserver still serves other copysets.
func TestQueueDoesNotDelayFailover(t *testing.T) {
	for name, whole := range map[string]bool{"chunkserver": true, "copyset": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNetwork(t, gigabit/10, 256*mib)
				h := n.open(1, alwaysWanted)
				n.change(func() {
					n.leaders[1] = 2
					if whole {
						n.leaders[4] = 2
					}
					n.drop = func(cs layout.ChunkserverID, r *chunkwire.Request) bool { return cs == 1 && (whole || r.Copyset == 1) }
				})
				if !whole {
					n.load(func(ctx context.Context, p []byte, off int64) error {
						time.Sleep(10 * time.Millisecond)
						return h.WriteAt(ctx, p, off)
					}, 4096, 1, 4)
				}
				const writes = 32
				began := time.Now()
				errs := make(chan error, writes)
				for i := range writes {
					go func() { errs <- h.WriteAt(n.ctx, zeroes[:mib], in(1+i%2*3)) }()
				}
				for range writes {
					must(t, <-errs)
				}
				if took := time.Since(began); took < 1500*time.Millisecond || took > 1600*time.Millisecond {
					t.Errorf("the writes took %v", took)
				}
			})
		})
	}
}

// TestLostRequestIsRetried: responses to later requests of its copyset do not keep a lost request waiting. Only
// its leader's confirmations do, for a limited time.
func TestLostRequestIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, gigabit, 256*mib)
		h := n.open(1, alwaysWanted)
		n.load(h.WriteAt, mib, 8, 1)
		lost := false
		n.change(func() {
			n.drop = func(_ layout.ChunkserverID, r *chunkwire.Request) bool {
				first := !lost && r.Length == 4096
				lost = lost || first
				return first || r.Op == chunkwire.ConfirmLeader
			}
		})
		ctx, cancel := context.WithTimeout(n.ctx, 1700*time.Millisecond)
		defer cancel()
		must(t, h.WriteAt(ctx, zeroes[:4096], 0))
		if got := n.router.Stats().Retries.Timeout; got != 1 {
			t.Errorf("%d timeouts", got)
		}
	})
}
