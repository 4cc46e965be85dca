package volume_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// absent is an Attacher that blocks and counts requests while away is set. With older set, it ignores the epoch that was seen, as a
// metaserver of an earlier release does.
type absent struct {
	volume.Attacher
	away, older atomic.Bool
	asked       atomic.Int64
}

func (a *absent) Attach(ctx context.Context, v layout.VolumeID, initiator string, had, seen layout.Epoch) (volume.Attachment, error) {
	if a.away.Load() {
		a.asked.Add(1)
	}
	for a.away.Load() { // the metaserver client retries within a call
		select {
		case <-ctx.Done():
			return volume.Attachment{}, ctx.Err()
		case <-time.After(500 * time.Millisecond):
		}
	}
	if a.older.Load() {
		seen = 0
	}
	return a.Attacher.Attach(ctx, v, initiator, had, seen)
}

func (a *absent) Number(ctx context.Context, v layout.VolumeID, initiator string) (volume.Attachment, error) {
	if a.away.Load() {
		<-ctx.Done()
		return volume.Attachment{}, ctx.Err()
	}
	return a.Attacher.Number(ctx, v, initiator)
}

// owners records which handle has used each epoch.
type owners struct {
	mu    sync.Mutex
	t     *testing.T
	of    map[layout.Epoch]int
	moves int
	last  layout.Epoch
}

func (o *owners) tap(handle int) func(*chunkwire.Request) {
	return func(r *chunkwire.Request) {
		time.Sleep(200 * time.Microsecond) // network latency
		o.mu.Lock()
		defer o.mu.Unlock()
		if other, ok := o.of[r.Fence.Epoch]; ok && other != handle {
			o.t.Errorf("handles %d and %d both use epoch %d", other, handle, r.Fence.Epoch)
		}
		o.last = max(o.last, r.Fence.Epoch)
		if o.of[r.Fence.Epoch] == 0 {
			o.moves++
		}
		o.of[r.Fence.Epoch] = handle
	}
}

// withoutMetaserver runs f with two handles of one initiator. Both have had the path, and the attacher is then unreachable.
func withoutMetaserver(t *testing.T, f func(t *testing.T, a *absent, o *owners, handles [2]*volume.Handle)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(1, 3, 1)
		a := &absent{Attacher: c}
		o := &owners{t: t, of: map[layout.Epoch]int{}}
		r := c.router()
		var clients [2]*volume.Client
		var handles [2]*volume.Handle
		for i := range handles {
			clients[i] = volume.New(&tappedDoer{r, o.tap(i + 1)}, a, 1<<20, nil)
			handles[i] = clients[i].Open(placement(false), "iqn.a", 0, alwaysWanted)
			must(t, handles[i].WriteAt(t.Context(), make([]byte, 4096), 0))
		}
		a.away.Store(true)
		f(t, a, o, handles)
		r.Close()
		for _, c := range clients {
			c.Wait()
		}
		c.wg.Wait()
	})
}

// TestMovesWithoutMetaserver: a path moves while no metaserver issues epochs. Only the first operation at each gateway waits for
// one. When it is back, its epochs are above all that were used.
func TestMovesWithoutMetaserver(t *testing.T) {
	withoutMetaserver(t, func(t *testing.T, a *absent, o *owners, handles [2]*volume.Handle) {
		write := func(i int) time.Duration {
			begun := time.Now()
			must(t, handles[i%2].WriteAt(t.Context(), make([]byte, 4096), 0))
			return time.Since(begun)
		}
		for i := range 40 {
			took := write(i)
			most := 600 * time.Millisecond
			if i < 2 {
				most += time.Second
			}
			if took > most {
				t.Errorf("write %d took %v", i, took)
			}
		}
		if n := a.asked.Load(); n < 2 || n > 20 {
			t.Errorf("asked %d times", n)
		}
		a.away.Store(false)
		time.Sleep(2 * time.Second)
		c := a.Attacher.(*fakeCluster)
		c.Lock()
		issued := c.epoch
		c.Unlock()
		if issued <= o.last {
			t.Errorf("the metaserver was not told of epoch %d, and would issue the one after %d", o.last, issued)
		}
		write(0)
		if o.last != issued+1 {
			t.Errorf("epoch %d after %d", o.last, issued)
		}
	})
}

// TestOlderMetaserver: a metaserver that ignores the gateways' own epochs keeps issuing lower ones. The path still moves.
func TestOlderMetaserver(t *testing.T) {
	withoutMetaserver(t, func(t *testing.T, a *absent, o *owners, handles [2]*volume.Handle) {
		a.older.Store(true)
		for i := range 20 {
			if i == 10 {
				a.away.Store(false)
				time.Sleep(2 * time.Second)
			}
			begun := time.Now()
			must(t, handles[i%2].WriteAt(t.Context(), make([]byte, 4096), 0))
			if took := time.Since(begun); i >= 10 && took > 600*time.Millisecond {
				t.Errorf("write %d took %v", i, took)
			}
		}
		c := a.Attacher.(*fakeCluster)
		c.Lock()
		defer c.Unlock()
		if c.epoch >= o.last || c.epoch < 10 {
			t.Errorf("the metaserver has issued %d, and %d was used", c.epoch, o.last)
		}
	})
}

// TestBothWithoutMetaserver: two busy gateways compete for the path, and both make progress.
func TestBothWithoutMetaserver(t *testing.T) {
	withoutMetaserver(t, func(t *testing.T, _ *absent, o *owners, handles [2]*volume.Handle) {
		for _, h := range handles { // after this, neither waits for the metaserver
			must(t, h.WriteAt(t.Context(), make([]byte, 4096), 0))
		}
		begun := time.Now()
		before := o.moves
		var wg sync.WaitGroup
		for w := range 8 {
			wg.Go(func() {
				for range 500 {
					must(t, handles[w%2].WriteAt(t.Context(), make([]byte, 4096), int64(w)*chunkSize))
				}
			})
		}
		wg.Wait()
		if took := time.Since(begun); took > 5*time.Second || o.moves-before < 8 {
			t.Errorf("took %v, with %d moves", took, o.moves-before)
		}
	})
}
