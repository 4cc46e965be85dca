package volume_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

const (
	block = layout.BlockSize
	// sourceByte is every byte of the source.
	sourceByte = 0x5a
)

// fakeFill is the fill of a fakeCluster, and its Fetcher. The cluster's mutex guards it.
type fakeFill struct {
	f      *fakeCluster
	m      *layout.Map
	number uint64
	// filled has the offsets of the blocks that are filled.
	filled map[int64]bool
	// result is what a fetch returns. It fills blocks only with FetchDone. If hang is set, it waits until that is closed.
	result  volume.Fetched
	hang    chan struct{}
	fetches []volume.Fetch
}

// openFilling returns a handle for a volume with all blocks unfilled.
func openFilling(t *testing.T, striped bool, newProof func() volume.Proof) (*volume.Handle, *fakeFill) {
	t.Helper()
	f := newFakeCluster(1, 3, 3)
	for id := range f.leaders {
		f.leaders[id] = 1
	}
	f.servers = 1
	f.fill = &fakeFill{f: f, m: placement(striped), number: 7, filled: map[int64]bool{}}
	r := f.router()
	c := volume.New(r, f, 1<<20, nil)
	c.Fetcher = f.fill
	t.Cleanup(func() { f.end(r, c) })
	return c.Open(f.fill.m, "iqn.2026-11.test:host", 0, newProof), f.fill
}

// rejects reports whether a request needs an unfilled block. Otherwise the blocks that it writes are filled.
func (x *fakeFill) rejects(r *chunkwire.Request) bool {
	if x == nil || x.number == 0 {
		return false
	}
	begin := x.m.Offset(r.Chunk.Index, r.Offset)
	end := begin + int64(r.Length)
	for at := begin / block * block; at < end; at += block {
		if replaced := r.Op == chunkwire.Write && at >= begin && at+block <= end; !replaced && !x.filled[at] {
			return true
		}
	}
	for at := begin / block * block; at < end; at += block {
		x.filled[at] = true
	}
	return false
}

func (x *fakeFill) change(f func()) {
	x.f.Lock()
	defer x.f.Unlock()
	f()
}

func (x *fakeFill) Fetch(ctx context.Context, q volume.Fetch) volume.Fetched {
	var hang chan struct{}
	x.change(func() { hang = x.hang })
	if hang != nil {
		select {
		case <-hang:
		case <-ctx.Done():
			return volume.FetchFailed
		}
	}
	x.f.Lock()
	defer x.f.Unlock()
	x.fetches = append(x.fetches, q)
	if q.Number != x.number {
		return volume.FetchUnreadable
	}
	for at := q.Offset; at < q.Offset+q.Length && x.result == volume.FetchDone; at += block {
		if e, _ := x.m.Split(nil, at, block); !x.filled[at] {
			copy(x.f.chunk(e[0].Chunk)[e[0].Offset:], source(block))
			x.filled[at] = true
		}
	}
	return x.result
}

func source(n int) []byte { return bytes.Repeat([]byte{sourceByte}, n) }

// start runs an operation until it blocks, and returns the channel of its result.
func start(f func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- f() }()
	time.Sleep(time.Millisecond)
	synctest.Wait()
	return done
}

// TestFirstTouch: each kind of operation fetches what it needs, takes effect once, and waits for no timer.
func TestFirstTouch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, x := openFilling(t, true, alwaysWanted)
		ctx := t.Context()
		began := time.Now()
		ones := bytes.Repeat([]byte{1}, 5*block)
		err := errors.Join(
			h.WriteAt(ctx, ones, 512), // three pieces, of which the second covers whole blocks
			h.WriteZeroes(ctx, 8*block+512, 512),
			swap(ctx, h, source(512), ones[:512], 9*block),
		)
		slices.SortFunc(x.fetches, func(a, b volume.Fetch) int { return int(a.Offset - b.Offset) })
		var fetches []volume.Fetch
		for _, at := range []int64{0, 5, 8, 9} {
			fetches = append(fetches, volume.Fetch{Volume: 1, Number: 7, Offset: at * block, Length: block})
		}
		if err != nil || !slices.Equal(x.fetches, fetches) {
			t.Errorf("the fetches are %v, want %v: %v", x.fetches, fetches, err)
		}

		got, want := make([]byte, volumeSize), source(volumeSize)
		copy(want[512:], ones)
		clear(want[8*block+512:][:512])
		copy(want[9*block:], ones[:512])
		if err := h.ReadAt(ctx, got, 0); err != nil || !bytes.Equal(got, want) {
			t.Errorf("the content differs at %d: %v", firstDifference(got, want), err)
		}
		if took := time.Since(began); took != 0 {
			t.Errorf("the operations have waited for %v", took)
		}
	})
}

// TestAbortDuringFetch: a write that waits for a fetch is reported, delays no fence, and never takes effect after its abort.
func TestAbortDuringFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, x := openFilling(t, false, alwaysWanted)
		x.hang = make(chan struct{})
		ctx, abort := context.WithCancel(t.Context())
		done := start(func() error { return h.WriteAt(ctx, make([]byte, 512), 0) })
		time.Sleep(10 * time.Second)
		if waits := h.Waits(); len(waits) != 1 || waits[0].Age < 9*time.Second {
			t.Errorf("the waits are %v", waits)
		}

		began := time.Now()
		abort()
		fenced := make(chan struct{})
		h.Fence(func() { close(fenced) })
		<-fenced
		if err := <-done; !errors.Is(err, context.Canceled) || time.Since(began) != 0 {
			t.Errorf("the abort has taken %v: %v", time.Since(began), err)
		}
		close(x.hang)
		got := make([]byte, block)
		if err := h.ReadAt(t.Context(), got, 0); err != nil || !bytes.Equal(got, source(block)) {
			t.Errorf("the aborted write has taken effect: %v", err)
		}
	})
}

// TestLivenessAfterFetch: after a slow fetch, a write is sent only if its initiator still wants it.
func TestLivenessAfterFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate()
		h, x := openFilling(t, false, g.proof)
		x.hang = make(chan struct{})
		done := start(func() error { return h.WriteAt(t.Context(), make([]byte, 512), 0) })
		time.Sleep(2 * time.Second)
		g.close()
		close(x.hang)
		select {
		case <-g.come:
		case err := <-done:
			t.Fatalf("the write was sent without a liveness check: %v", err)
		}
		g.open()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// TestFetchFailures: a read outlasts workers that are away, and exports that are outdated.
func TestFetchFailures(t *testing.T) {
	for name, c := range map[string]struct {
		result  volume.Fetched
		seconds int
		then    func(*fakeFill)
	}{
		"the workers return":   {volume.FetchFailed, 60, func(x *fakeFill) { x.result = volume.FetchDone }},
		"the fill ends":        {volume.FetchFailed, 60, func(x *fakeFill) { x.number = 0 }},
		"the exports catch up": {volume.FetchUnknown, 4, func(x *fakeFill) { x.result = volume.FetchDone }},
	} {
		synctest.Test(t, func(t *testing.T) {
			h, x := openFilling(t, false, alwaysWanted)
			x.result = c.result
			done := start(func() error { return h.ReadAt(t.Context(), make([]byte, block), 0) })
			var waits []volume.Wait
			for range c.seconds {
				time.Sleep(time.Second)
				waits = h.Waits()
			}
			x.change(func() {
				if len(done) > 0 || len(waits) != 1 || len(x.fetches) > 150 {
					t.Errorf("%s: %d results, the waits %v and %d fetches", name, len(done), waits, len(x.fetches))
				}
				c.then(x)
			})
			if err := <-done; err != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}

// TestUnreadableSource: a read fails if its block is unreadable or its fill is forgotten, but not for an earlier fill.
func TestUnreadableSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, x := openFilling(t, false, alwaysWanted)
		read := func() error { return h.ReadAt(t.Context(), make([]byte, block), 0) }
		for _, x.result = range []volume.Fetched{volume.FetchUnknown, volume.FetchUnreadable} {
			if err := read(); !errors.Is(err, volume.ErrMedium) {
				t.Errorf("the result %d gives %v", x.result, err)
			}
		}
		x.hang = make(chan struct{})
		done := start(read)
		x.change(func() {
			x.number++
			x.result = volume.FetchDone
		})
		close(x.hang)
		if err := <-done; err != nil {
			t.Errorf("a block of the next fill gives %v", err)
		}
	})
}
