package volume_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// newCopy is the id of the copy that the volume moves to.
const newCopy = 9

// fate is what the network does with a request.
type fate int

const (
	delivered fate = iota
	requestLost
	responseLost
	responseLate // by 10 ms
)

// moving is a handle on a volume with two copies, on one chunkserver. The old copy is in the copysets 1, 2 and 3, and the
// new one in 2, 3 and 4.
type moving struct {
	*volume.Handle
	t        *testing.T
	old, new *fakeCluster
	router   *chunkclient.Router

	mu   sync.Mutex
	fate func(*chunkwire.Request) fate
	sent []chunkwire.Request
}

// newMoving returns a handle that has written ones to the first block of the first two chunks.
func newMoving(t *testing.T) *moving {
	m := &moving{t: t, old: newFakeCluster(1, 4, 1), new: newFakeCluster(1, 4, 1)}
	m.router = chunkclient.NewRouter(chunkclient.Options{Dial: func(string) (chunkclient.Link, error) { return m, nil }})
	m.router.SetDirectory(m.old.directory())
	client := volume.New(m.router, m.old, 1<<20, nil)
	t.Cleanup(func() { m.old.end(m.router, client) })
	m.Handle = client.Open(placement(false), "iqn.a", 0, alwaysWanted)
	must(t, m.WriteAt(t.Context(), blockOf(1), 0))
	must(t, m.WriteAt(t.Context(), blockOf(1), chunkSize))
	return m
}

func blockOf(b byte) []byte { return bytes.Repeat([]byte{b}, layout.BlockSize) }

func movedPlacement() *layout.Map {
	m := placement(false)
	m.Copy = newCopy
	m.Ranges[0].Copysets = []layout.CopysetID{2, 3, 4}
	return m
}

// Start implements chunkclient.Link.
func (m *moving) Start(c *chunkclient.Call) {
	r := c.Request
	if r.Op == chunkwire.ConfirmLeader {
		c.Finish(nil, chunkwire.Result{Status: chunkwire.Invalid}, nil)
		return
	}
	r.Data = bytes.Clone(r.Data)
	store := m.old
	if r.Chunk.Volume == newCopy {
		store = m.new
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sent = append(m.sent, r)
	what := delivered
	if m.fate != nil {
		what = m.fate(&r)
	}
	m.old.wg.Go(func() {
		if what == requestLost {
			c.Finish(nil, chunkwire.Result{}, errLink)
			return
		}
		data, resp := store.serve(1, &r)
		switch what {
		case responseLost:
			c.Finish(nil, chunkwire.Result{}, errLink)
			return
		case responseLate:
			time.Sleep(10 * time.Millisecond)
		}
		c.Finish(data, resp, nil)
	})
}

// Close implements chunkclient.Link.
func (m *moving) Close() {}

// setFate sets the fate of the requests for the old copy in copyset 1.
func (m *moving) setFate(what fate) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fate = func(r *chunkwire.Request) fate {
		if r.Copyset == 1 {
			return what
		}
		return delivered
	}
}

// seal seals the old copy and copies its data, or releases the seal.
func (m *moving) seal(sealed bool) {
	m.old.Lock()
	defer m.old.Unlock()
	m.new.Lock()
	defer m.new.Unlock()
	m.old.sealed = sealed
	for id, data := range m.old.chunks {
		m.new.chunks[layout.ChunkID{Volume: newCopy, Index: id.Index}] = bytes.Clone(data)
	}
}

// start runs an operation until it waits. The result waits for its end.
func (m *moving) start(op func(context.Context) error) (wait func() error) {
	ctx, cancel := context.WithTimeout(m.t.Context(), time.Minute)
	done := make(chan error, 1)
	go func() { done <- op(ctx) }()
	synctest.Wait()
	return func() error {
		defer cancel()
		return <-done
	}
}

// lock is a compare and write that replaces the ones in the first block with twos.
func (m *moving) lock(ctx context.Context) error {
	return swap(ctx, m.Handle, blockOf(1), blockOf(2), 0)
}

// want checks the first block, and the number of mutations that the new copy has applied.
func (m *moving) want(first byte, mutations int) {
	m.t.Helper()
	got := blockOf(0)
	must(m.t, m.ReadAt(m.t.Context(), got, 0))
	if got[0] != first || m.new.mutations() != mutations {
		m.t.Errorf("the block has %d after %d mutations of the new copy, want %d after %d", got[0], m.new.mutations(), first, mutations)
	}
}

// TestRetryAcrossSwitch: a compare and write without a response succeeds once, in the old copy or in the new one.
func TestRetryAcrossSwitch(t *testing.T) {
	for what, mutations := range map[fate]int{requestLost: 1, responseLost: 0} {
		synctest.Test(t, func(t *testing.T) {
			m := newMoving(t)
			m.setFate(what)
			wait := m.start(m.lock)
			m.seal(true)
			m.SetMap(movedPlacement())
			time.Sleep(time.Second)
			if m.new.mutations() != 0 {
				t.Error("the request went to the new copy before the old one had responded")
			}
			m.setFate(delivered)
			must(t, wait())
			m.want(2, mutations)
		})
	}
}

// TestSealedBeforeSwitch: a response from a seal that was released does not show that an earlier try had no effect.
func TestSealedBeforeSwitch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMoving(t)
		m.seal(true)
		var late chunkwire.Request
		sealed := make(chan struct{})
		m.fate = func(r *chunkwire.Request) fate {
			switch {
			case late.Seq == 0:
				late = *r
				return requestLost
			case sealed != nil:
				close(sealed)
				sealed = nil
				return responseLate
			}
			return delivered
		}
		responded := sealed
		wait := m.start(m.lock)
		<-responded
		synctest.Wait()
		m.seal(false)
		m.old.serve(1, &late)
		m.seal(true)
		m.SetMap(movedPlacement())
		must(t, wait())
		m.want(2, 0)
	})
}

// TestStalePlacement: operations wait at the sealed copy, and continue in the new one.
func TestStalePlacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMoving(t)
		m.seal(true)
		m.new.chunks[layout.ChunkID{Volume: newCopy, Index: 1}][0] = 5
		got := blockOf(0)
		read := m.start(func(ctx context.Context) error { return m.ReadAt(ctx, got, chunkSize) })
		lock := m.start(m.lock)
		time.Sleep(5 * time.Second)
		m.SetMap(movedPlacement())
		m.SetMap(placement(false)) // from restored metadata
		must(t, errors.Join(read(), lock()))
		if got[0] != 5 {
			t.Errorf("read %d", got[0])
		}
		m.want(2, 1)
	})
}

// TestReleasedSeal: a write continues in the old copy if the move is given up.
func TestReleasedSeal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMoving(t)
		m.seal(true)
		wait := m.start(m.lock)
		m.seal(false)
		must(t, wait())
		m.want(2, 0)
	})
}

// TestNewCopyConfirmsEpoch: a copyset that stores both copies confirms the epoch again, and its sequence numbers continue.
func TestNewCopyConfirmsEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMoving(t)
		m.seal(true)
		m.SetMap(movedPlacement())
		m.sent = nil
		must(t, m.WriteAt(t.Context(), blockOf(2), 0))
		if len(m.sent) != 2 || m.sent[0].Op != chunkwire.Raise || m.sent[0].Chunk.Volume != newCopy || m.sent[0].Copyset != 2 || m.sent[1].Seq != 2 {
			t.Errorf("sent %+v", m.sent)
		}
	})
}

// TestDiscardAcrossSwitch: a discard skips no chunk because the sealed copy has not reported it.
func TestDiscardAcrossSwitch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMoving(t)
		m.seal(true)
		wait := m.start(func(ctx context.Context) error { return m.Discard(ctx, 0, 3*chunkSize) })
		m.SetMap(movedPlacement())
		must(t, wait())
		m.want(0, 3)
	})
}

// TestFenceAcrossSwitch: a fence waits for an unreachable old copy only until the handle knows that it is sealed. A later
// one waits for the new copy.
func TestFenceAcrossSwitch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMoving(t)
		m.fate = func(*chunkwire.Request) fate { return requestLost }
		abort := func() (fenced chan struct{}) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if m.lock(ctx) == nil {
				t.Fatal("the command has succeeded")
			}
			fenced = make(chan struct{})
			m.Fence(func() { close(fenced) })
			select {
			case <-fenced:
				t.Error("the fence was confirmed by no copyset")
			case <-time.After(5 * time.Second):
			}
			return fenced
		}
		fenced := abort()
		m.seal(true)
		m.SetMap(movedPlacement())
		<-fenced

		m.mu.Lock()
		m.fate = func(r *chunkwire.Request) fate {
			if r.Op == chunkwire.Raise && !slices.ContainsFunc(m.sent, isForNewCopy) {
				return delivered
			}
			return requestLost
		}
		m.mu.Unlock()
		fenced = abort()
		m.setFate(delivered)
		<-fenced
	})
}

func isForNewCopy(r chunkwire.Request) bool { return r.Chunk.Volume == newCopy && r.Seq != 0 }

// TestOldCopysetIsNotExported: the old copy is still asked when the directory no longer has its copysets.
func TestOldCopysetIsNotExported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMoving(t)
		m.setFate(responseLost)
		wait := m.start(m.lock)
		m.seal(true)
		d := m.new.directory()
		delete(d.Members, 1)
		m.router.SetDirectory(d)
		m.SetMap(movedPlacement())
		m.setFate(delivered)
		must(t, wait())
		m.want(2, 0)
	})
}

// TestRelocationIntoFullWindow: the first piece of a write moves to the copyset of the second, whose number has filled the
// window there.
func TestRelocationIntoFullWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMoving(t)
		m.setFate(requestLost)
		write := m.start(func(ctx context.Context) error {
			return m.WriteAt(ctx, slices.Concat(blockOf(2), blockOf(2)), chunkSize-layout.BlockSize)
		})
		const windowSize = 4096
		discard := func(ctx context.Context) error { return m.Discard(ctx, 4*chunkSize, layout.BlockSize) }
		for range windowSize - 1 {
			must(t, discard(t.Context()))
		}
		blocked := m.start(discard)
		m.seal(true)
		m.SetMap(movedPlacement())
		must(t, blocked())
		m.setFate(delivered)
		must(t, write())
		m.want(1, 2)
	})
}
