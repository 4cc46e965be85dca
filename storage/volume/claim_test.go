package volume_test

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// held holds new writes in flight until release is called.
func (f *fakeCluster) held() (release func()) {
	hold := make(chan struct{})
	f.Lock()
	defer f.Unlock()
	f.hold = hold
	return func() { close(hold) }
}

// pass stops holding new writes.
func (f *fakeCluster) pass() {
	f.Lock()
	defer f.Unlock()
	f.hold = nil
}

// first returns the first byte of the first chunk.
func (f *fakeCluster) first() byte {
	f.Lock()
	defer f.Unlock()
	ext, _ := placement(false).Split(nil, 0, 4096)
	return f.chunk(ext[0].Chunk)[0]
}

// TestEpochIsConfirmedFirst: an initiator has used gateway one, then two, then one again, each in some copysets. A write through
// gateway one is stuck in flight, and the initiator continues through gateway two. The stuck write must not overwrite the newer
// data.
func TestEpochIsConfirmedFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(1, 3, 1)
		g := newGate()
		one, two, begun := twoGateways(t, f, g.proof)
		ctx := within(t, 10*time.Second)
		fill := func(b byte) []byte { return bytes.Repeat([]byte{b}, 4096) }
		for i := range int64(2) {
			must(t, one.WriteAt(ctx, fill(1), i*chunkSize))
			must(t, two.WriteAt(ctx, fill(2), i*chunkSize))
		}
		must(t, one.WriteAt(ctx, fill(3), chunkSize)) // the first copyset has not seen this epoch
		release := f.held()
		begun()
		done := make(chan error, 1)
		host, giveUp := context.WithCancel(ctx)
		go func() { done <- one.WriteAt(host, fill(4), 0) }()
		for len(begun()) == 0 {
			time.Sleep(time.Millisecond)
		}
		g.close() // the link between the host and the first gateway fails
		f.pass()
		must(t, two.WriteAt(ctx, fill(5), 0))
		release()
		time.Sleep(20 * time.Millisecond)
		giveUp()
		// If the write was retried, its outcome is either success, before the other gateway's write, or unknown.
		if err := <-done; err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, volume.ErrStaleEpoch) {
			t.Errorf("the stuck write: %v", err)
		}
		if got := f.first(); got != 5 {
			t.Errorf("the medium has %d, the last write that was answered is 5", got)
		}
	})
}

// TestFenceWaits: a write is canceled in flight. The fence completes only when the copyset will reject the write, which needs a
// leader.
func TestFenceWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(1, 3, 1)
		one, _, begun := twoGateways(t, f, alwaysWanted)
		ctx := within(t, 10*time.Second)
		must(t, one.WriteAt(ctx, bytes.Repeat([]byte{1}, 4096), 0))
		fence := func() chan struct{} {
			done := make(chan struct{})
			one.Fence(func() { close(done) })
			return done
		}
		select {
		case <-fence():
		default:
			t.Error("waits, and nothing is on its way")
		}
		release := f.held()
		begun()
		host, abort := context.WithCancel(ctx)
		ended := make(chan error, 1)
		go func() { ended <- one.WriteAt(host, bytes.Repeat([]byte{2}, 4096), 0) }()
		for len(begun()) == 0 {
			time.Sleep(time.Millisecond)
		}
		lead := func(id layout.ChunkserverID) {
			f.Lock()
			defer f.Unlock()
			for s := range f.leaders {
				f.leaders[s] = id
			}
		}
		lead(99)
		abort()
		done := fence()
		<-ended
		again := fence() // the write has returned to its caller by now
		select {
		case <-done:
			t.Error("done without a leader")
		case <-again:
			t.Error("done without a leader, the second time")
		case <-time.After(50 * time.Millisecond):
		}
		lead(1)
		<-done
		<-again
		release()
		f.pass()
		time.Sleep(20 * time.Millisecond)
		if got := f.first(); got != 1 {
			t.Errorf("the medium has %d: an aborted write has landed after its abort was done", got)
		}
		must(t, one.WriteAt(ctx, bytes.Repeat([]byte{3}, 4096), 0))
	})
}

// TestLateIsProvenAnew: a host is powered off while the copyset has no leader, for longer than a liveness check is valid. Its write
// is not sent when a leader returns.
func TestLateIsProvenAnew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(1, 3, 1)
		g := newGate()
		r := f.router()
		h := volume.New(r, f, 1<<20, nil).Open(placement(false), "iqn.a", 0, g.proof)
		must(t, h.WriteAt(t.Context(), bytes.Repeat([]byte{1}, 4096), 0))
		lead := func(id layout.ChunkserverID) {
			f.Lock()
			defer f.Unlock()
			for s := range f.leaders {
				f.leaders[s] = id
			}
		}
		lead(99)
		done := make(chan error, 1)
		go func() { done <- h.WriteAt(t.Context(), bytes.Repeat([]byte{2}, 4096), 0) }()
		time.Sleep(100 * time.Millisecond)
		g.close()
		time.Sleep(2 * time.Second)
		lead(1)
		time.Sleep(time.Minute)
		if got := f.first(); got != 1 {
			t.Errorf("the medium has %d: a write of a host that is silent has landed", got)
		}
		g.open() // the host was only busy
		must(t, <-done)
		if got := f.first(); got != 2 {
			t.Errorf("the medium has %d", got)
		}
		r.Close()
		f.wg.Wait()
	})
}

// TestFailureIsForGood: a write gets no response, and its retry is rejected because the disks are full. Before the host gets the
// error, the copyset's fence is raised, so the first attempt cannot take effect.
func TestFailureIsForGood(t *testing.T) {
	var s script
	raised := make(chan layout.Fence, 8)
	r := chunkclient.NewRouter(chunkclient.Options{Attempt: 5 * time.Millisecond, Dial: func(string) (chunkclient.Link, error) {
		return &raises{&s, raised}, nil
	}})
	defer r.Close()
	r.SetDirectory(chunkclient.Directory{
		Members:   map[layout.CopysetID][]layout.ChunkserverID{1: {1}, 2: {1}, 3: {1}},
		Addresses: map[layout.ChunkserverID]string{1: "x"},
	})
	s.play = func(n int, _ *chunkwire.Request) *chunkwire.Result {
		if n == 0 {
			return nil
		}
		return &chunkwire.Result{Status: chunkwire.NoSpace}
	}
	h := volume.New(r, &epochs{}, 1<<20, nil).Open(placement(false), "iqn.a", 0, alwaysWanted)
	if err := h.WriteAt(within(t, 10*time.Second), make([]byte, 4096), 0); !errors.Is(err, volume.ErrNoSpace) {
		t.Error(err)
	}
	last := layout.Fence{}
	for len(raised) > 0 {
		last = <-raised
	}
	if sent := s.seen[len(s.seen)-1].Fence; last.Compare(sent) <= 0 {
		t.Errorf("the copyset knows fence %v, the write was sent with %v", last, sent)
	}
}

// raises is a link that records the fences that are raised.
type raises struct {
	*script
	raised chan layout.Fence
}

func (l *raises) Start(c *chunkclient.Call) {
	if c.Request.Op == chunkwire.Raise {
		l.raised <- c.Request.Fence
	}
	l.script.Start(c)
}

// TestRepeatTakesAnotherEpoch: a compare and write is canceled before its response arrives. The next command uses a new epoch, in
// which the copyset can distinguish a retry from a second user's command.
func TestRepeatTakesAnotherEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(1, 3, 1)
		one, _, begun := twoGateways(t, f, alwaysWanted)
		ctx := within(t, 10*time.Second)
		must(t, one.WriteAt(ctx, make([]byte, 4096), 0))
		must(t, swap(ctx, one, make([]byte, 512), make([]byte, 512), 0))
		f.Lock()
		for s := range f.leaders {
			f.leaders[s] = 99
		}
		f.Unlock()
		begun()
		host, lost := context.WithCancel(ctx)
		ended := make(chan error, 1)
		go func() { ended <- swap(host, one, make([]byte, 512), make([]byte, 512), 0) }()
		for len(begun()) == 0 {
			time.Sleep(time.Millisecond)
		}
		lost()
		<-ended
		f.Lock()
		for s := range f.leaders {
			f.leaders[s] = 1
		}
		f.Unlock()
		must(t, swap(ctx, one, make([]byte, 512), make([]byte, 512), 0))
		if got := begun(); len(got) != 1 || got[0].epoch != 2 {
			t.Errorf("sent %+v", got)
		}
	})
}

// TestLostAnswerTakesAnotherEpoch: the response to a compare and write is lost with its connection, and the host has another session
// at the same gateway. The retry uses a new epoch, in which the copyset recognizes it.
func TestLostAnswerTakesAnotherEpoch(t *testing.T) {
	f := newFakeCluster(1, 3, 1)
	one, _, begun := twoGateways(t, f, alwaysWanted)
	ctx := within(t, 10*time.Second)
	received, err := one.CompareAndWrite(ctx, make([]byte, 512), make([]byte, 512), 0)
	must(t, err)
	must(t, one.WriteAt(ctx, make([]byte, 512), 0))
	begun()
	received(false)
	must(t, swap(ctx, one, make([]byte, 512), make([]byte, 512), 0))
	if got := begun(); len(got) != 1 || got[0].epoch != 2 {
		t.Errorf("sent %+v", got)
	}
}

// TestAcknowledged: a copyset keeps the outcome of a compare and write until the initiator has the response. The copyset is then
// notified immediately, even if other requests are stuck or the path has moved.
func TestAcknowledged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(1, 3, 1)
		r, elsewhere := f.router(), f.router()
		h := volume.New(r, f, 1<<20, nil).Open(placement(false), "iqn.a", 0, alwaysWanted)
		ctx, abort := context.WithCancel(t.Context())
		stuck := make(chan error, 1)
		must(t, h.WriteAt(ctx, make([]byte, 4096), chunkSize))
		f.Lock()
		leaders := maps.Clone(f.leaders)
		first := placement(false)
		ext, _ := first.Split(nil, chunkSize, 4096)
		f.leaders[ext[0].Copyset] = 0
		f.Unlock()
		go func() { stuck <- h.WriteAt(ctx, make([]byte, 4096), chunkSize) }()
		synctest.Wait()
		swapped := func(from, to byte) func(bool) {
			received, err := h.CompareAndWrite(ctx, bytes.Repeat([]byte{from}, 512), bytes.Repeat([]byte{to}, 512), 0)
			must(t, err)
			return received
		}
		one, two := swapped(0, 1), swapped(1, 2)
		time.Sleep(time.Minute)
		known := func() []exchanged {
			time.Sleep(100 * time.Millisecond)
			f.Lock()
			defer f.Unlock()
			return slices.Clone(f.known)
		}
		if got := known(); len(got) != 0 {
			t.Errorf("acknowledged before the answer has arrived: %v", got)
		}
		two(true)
		ext, _ = first.Split(nil, 0, 4096)
		want := []exchanged{{ext[0].Copyset, 7, 1, 2}}
		if got := known(); !slices.Equal(got, want) {
			t.Errorf("acknowledged %v, want %v", got, want)
		}
		must(t, volume.New(elsewhere, f, 1<<20, nil).Open(placement(false), "iqn.a", 0, alwaysWanted).WriteAt(ctx, make([]byte, 4096), 0))
		one(true)
		want = append(want, exchanged{ext[0].Copyset, 7, 1, 1})
		if got := known(); !slices.Equal(got, want) {
			t.Errorf("acknowledged %v, want %v", got, want)
		}
		f.Lock()
		f.leaders = leaders
		f.Unlock()
		abort()
		<-stuck
		for range 10_000 { // unacknowledged outcomes must not fill the window permanently
			must(t, swap(t.Context(), h, make([]byte, 512), make([]byte, 512), 2*chunkSize))
		}
		r.Close()
		elsewhere.Close()
		f.wg.Wait()
	})
}
