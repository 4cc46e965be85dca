package volume_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// sent is a request as a copyset received it.
type sent struct {
	copyset layout.CopysetID
	epoch   layout.Epoch
	seq     layout.Seq
}

// twoGateways returns two handles of one initiator on one cluster. begun returns the requests that the first handle has sent since
// the last call.
func twoGateways(t *testing.T, f *fakeCluster, newProof func() volume.Proof) (one, two *volume.Handle, begun func() []sent) {
	t.Helper()
	var mu sync.Mutex
	var list []sent
	tap := func(r *chunkwire.Request) {
		if r.Op == chunkwire.Raise {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		list = append(list, sent{r.Copyset, r.Fence.Epoch, r.Seq})
	}
	r := f.router()
	first := volume.New(&tappedDoer{r, tap}, f, 1<<20, nil)
	second := volume.New(r, f, 1<<20, nil)
	t.Cleanup(func() { f.end(r, first, second) })
	one = first.Open(placement(false), "iqn.a", 0, newProof)
	two = second.Open(placement(false), "iqn.a", 0, alwaysWanted)
	return one, two, func() []sent {
		mu.Lock()
		defer mu.Unlock()
		out := list
		list = nil
		return out
	}
}

func within(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), d)
	t.Cleanup(cancel)
	return ctx
}

// TestPathMovesInPlace: a path moves back and forth between two gateways. For a write that spans three copysets, the rejected pieces
// are sent once more in the next epoch, and the acknowledged ones are not.
func TestPathMovesInPlace(t *testing.T) {
	f := newFakeCluster(1, 3, 1)
	one, two, begun := twoGateways(t, f, alwaysWanted)
	ctx := within(t, 10*time.Second)
	fill := func(b byte, chunks int) []byte { return bytes.Repeat([]byte{b}, chunks*chunkSize) }
	must(t, one.WriteAt(ctx, fill(1, 3), 0))
	begun()
	must(t, two.WriteAt(ctx, fill(2, 1), chunkSize)) // in the second of three copysets
	must(t, one.WriteAt(ctx, fill(3, 3), 0))
	got := begun()
	if len(got) != 4 || got[3].copyset != got[1].copyset || got[3].seq != got[1].seq {
		t.Fatalf("sent %+v", got)
	}
	for i, want := range []layout.Epoch{1, 1, 1, 3} {
		if got[i].epoch != want {
			t.Errorf("request %d under epoch %d, want %d", i, got[i].epoch, want)
		}
	}
	must(t, two.WriteAt(ctx, fill(4, 1), 0))
	all := make([]byte, 3*chunkSize)
	must(t, one.ReadAt(ctx, all, 0))
	if want := slices.Concat(fill(4, 1), fill(3, 2)); !bytes.Equal(all, want) {
		t.Errorf("reads %d %d %d", all[0], all[chunkSize], all[2*chunkSize])
	}
	if one.Err() != nil || two.Err() != nil {
		t.Error(one.Err(), two.Err())
	}
}

// TestCompareAndWriteMoves: a compare and write that is retried in a new epoch compares with the other gateway's data.
func TestCompareAndWriteMoves(t *testing.T) {
	f := newFakeCluster(1, 3, 1)
	one, two, _ := twoGateways(t, f, alwaysWanted)
	ctx := within(t, 10*time.Second)
	sector := func(b byte) []byte { return bytes.Repeat([]byte{b}, 512) }
	must(t, swap(ctx, one, sector(0), sector(1), 0))
	must(t, swap(ctx, two, sector(1), sector(2), 0))
	must(t, swap(ctx, one, sector(2), sector(3), 0))
	must(t, two.WriteAt(ctx, sector(4), 0))
	var mis *volume.MiscompareError
	if err := swap(ctx, one, sector(3), sector(5), 0); !errors.As(err, &mis) {
		t.Errorf("got %v, want a miscompare", err)
	}
}

// TestProvenInEachEpoch: a rejected write is sent again only after a liveness check in the next epoch. A canceled one is never sent
// again, whether or not it was fenced, even though another write is.
func TestProvenInEachEpoch(t *testing.T) {
	f := newFakeCluster(1, 3, 1)
	g := newGate()
	one, two, begun := twoGateways(t, f, g.proof)
	ctx := within(t, 10*time.Second)
	block := make([]byte, 4096)
	must(t, one.WriteAt(ctx, block, 0))
	must(t, two.WriteAt(ctx, block, 0))
	begun()

	g.close()
	given, giveUp := context.WithCancel(ctx)
	results := make(chan error, 2)
	go func() { results <- one.WriteAt(given, block, 0) }()
	<-g.come
	go func() { results <- one.WriteAt(ctx, block, 4096) }()
	<-g.come
	if got := begun(); len(got) != 1 || got[0].epoch != 1 {
		t.Fatalf("before the answer: %+v", got)
	}
	giveUp()
	one.Fence(nil)
	if err := <-results; !errors.Is(err, context.Canceled) {
		t.Errorf("given up: %v", err)
	}
	g.open()
	must(t, <-results)
	if got := begun(); len(got) != 1 || got[0].epoch != 3 || got[0].seq != 3 {
		t.Errorf("sent %+v", got)
	}
}

// script is a link to the only chunkserver. play returns the response to each request, or nil for none. A raise always succeeds.
type script struct {
	mu   sync.Mutex
	seen []chunkwire.Request
	play func(n int, r *chunkwire.Request) *chunkwire.Result
}

func (s *script) Close() {}

func (s *script) Start(c *chunkclient.Call) {
	if c.Request.Op == chunkwire.ConfirmLeader { // never confirmed, so that a request without a response is retried
		c.Finish(nil, chunkwire.Result{Status: chunkwire.Invalid}, nil)
		return
	}
	if c.Request.Op == chunkwire.Raise {
		c.Finish(nil, chunkwire.Result{Status: chunkwire.OK, Fence: c.Request.Fence}, nil)
		return
	}
	s.mu.Lock()
	n := len(s.seen)
	s.seen = append(s.seen, c.Request)
	resp := s.play(n, &c.Request)
	s.mu.Unlock()
	if resp != nil {
		c.Finish(nil, *resp, nil)
	}
}

// epochs is an Attacher that always issues the next epoch. It is not safe for concurrent use.
type epochs struct{ last layout.Epoch }

func (e *epochs) Attach(_ context.Context, _ layout.VolumeID, _ string, _, seen layout.Epoch) (volume.Attachment, error) {
	e.last = e.last.Next(seen)
	return volume.Attachment{Initiator: 7, Epoch: e.last}, nil
}

func (e *epochs) Number(context.Context, layout.VolumeID, string) (volume.Attachment, error) {
	return volume.Attachment{Initiator: 7, Epoch: layout.Early(1)}, nil
}

func stale(epoch layout.Epoch, generation layout.Generation) *chunkwire.Result {
	return &chunkwire.Result{Status: chunkwire.StaleFence, Fence: layout.Fence{Epoch: epoch, Generation: generation}}
}

// TestPieceThatMayBeDone: a piece that got no response in an earlier epoch may have been applied, so it is not sent again. The
// exceptions are reads, and pieces that a copyset has since reported as not applied. The handle stays usable.
func TestPieceThatMayBeDone(t *testing.T) {
	ok := &chunkwire.Result{Status: chunkwire.OK}
	lost := (*chunkwire.Result)(nil)
	elsewhere := &chunkwire.Result{Status: chunkwire.NotLeader, Leader: 1}
	left := &chunkwire.Result{Status: chunkwire.NotReady}
	busy := &chunkwire.Result{Status: chunkwire.Busy}
	disk := &chunkwire.Result{Status: chunkwire.IO}
	changed := &chunkwire.Result{Status: chunkwire.StaleAccess, AccessGeneration: 9}
	restored := &chunkwire.Result{Status: chunkwire.StaleAccess, AccessGeneration: 2 << layout.EraShift}
	write := func(ctx context.Context, h *volume.Handle) error { return h.WriteAt(ctx, make([]byte, 512), 0) }
	read := func(ctx context.Context, h *volume.Handle) error { return h.ReadAt(ctx, make([]byte, 512), 0) }
	swap := func(ctx context.Context, h *volume.Handle) error {
		return swap(ctx, h, make([]byte, 512), make([]byte, 512), 0)
	}
	for _, c := range []struct {
		name    string
		do      func(context.Context, *volume.Handle) error
		answers []*chunkwire.Result
		want    error
	}{
		{"refused", write, []*chunkwire.Result{stale(2, 0), ok}, nil},
		{"refused twice", write, []*chunkwire.Result{stale(4, 0), stale(6, 0), stale(8, 0), stale(10, 0), ok}, nil},
		{"no answer, refused", write, []*chunkwire.Result{lost, stale(2, 0)}, volume.ErrStaleEpoch},
		{"not the leader, refused", write, []*chunkwire.Result{elsewhere, stale(2, 0), ok}, nil},
		{"not the leader any more, refused", write, []*chunkwire.Result{left, stale(2, 0)}, volume.ErrStaleEpoch},
		{"busy, refused", write, []*chunkwire.Result{busy, stale(2, 0), ok}, nil},
		{"a failed disk, refused", write, []*chunkwire.Result{disk, stale(2, 0)}, volume.ErrStaleEpoch},
		{"refused, no answer, refused", write, []*chunkwire.Result{stale(2, 0), lost, stale(4, 0)}, volume.ErrStaleEpoch},
		{"no answer, done", write, []*chunkwire.Result{lost, ok}, nil},
		{"no answer, an older generation, refused", write, []*chunkwire.Result{lost, stale(1, 1), stale(2, 0), ok}, nil},
		{"no answer, older access, refused", write, []*chunkwire.Result{lost, changed, stale(2, 0), ok}, nil},
		{"records restored", write, []*chunkwire.Result{restored, ok}, nil},
		{"no answer, records restored", write, []*chunkwire.Result{lost, restored, ok}, nil},
		{"compare and write, refused", swap, []*chunkwire.Result{stale(2, 0), ok}, nil},
		{"compare and write, no answer, refused", swap, []*chunkwire.Result{lost, stale(2, 0)}, volume.ErrStaleEpoch},
		{"read, no answer, refused", read, []*chunkwire.Result{lost, stale(2, 0), ok}, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &script{}
				r := chunkclient.NewRouter(chunkclient.Options{
					Attempt: 5 * time.Millisecond, Dial: func(string) (chunkclient.Link, error) { return s, nil },
				})
				defer r.Close()
				r.SetDirectory(chunkclient.Directory{
					Members:   map[layout.CopysetID][]layout.ChunkserverID{1: {1}, 2: {1}, 3: {1}},
					Addresses: map[layout.ChunkserverID]string{1: "x"},
				})
				h := volume.New(r, &epochs{}, 1<<20, nil).Open(placement(false), "iqn.a", 0, alwaysWanted)
				s.play = func(n int, _ *chunkwire.Request) *chunkwire.Result {
					if n >= len(c.answers) {
						return ok
					}
					if c.answers[n] != nil && c.answers[n].Fence.Generation == 1 {
						go h.Fence(nil)
						time.Sleep(2 * time.Millisecond)
					}
					if a := c.answers[n]; a == changed || a == restored {
						go h.SetAccess(a.AccessGeneration)
					}
					return c.answers[n]
				}
				ctx := within(t, 10*time.Second)
				if err := c.do(ctx, h); !errors.Is(err, c.want) {
					t.Errorf("got %v, want %v", err, c.want)
				}
				if len(s.seen) != len(c.answers) {
					t.Errorf("%d requests, want %d", len(s.seen), len(c.answers))
				}
				for i, r := range s.seen {
					if r.Seq != s.seen[0].Seq || i > 0 && r.Fence.Compare(s.seen[i-1].Fence) < 0 {
						t.Errorf("request %d has number %d and fence %v", i, r.Seq, r.Fence)
					}
				}
				must(t, write(ctx, h))
			})
		})
	}
}

// TestRestoredRecords: a write that was unanswered when the metadata was restored keeps its access generation. Copysets therefore
// reject it after the host has moved to another gateway, whatever initiator id it has there. The next write requests a new epoch.
func TestRestoredRecords(t *testing.T) {
	const before, after = layout.AccessGeneration(3), layout.AccessGeneration(5 << layout.EraShift)
	s := &script{}
	e := &epochs{}
	r := chunkclient.NewRouter(chunkclient.Options{
		Attempt: 5 * time.Millisecond, Dial: func(string) (chunkclient.Link, error) { return s, nil },
	})
	defer r.Close()
	r.SetDirectory(chunkclient.Directory{
		Members:   map[layout.CopysetID][]layout.ChunkserverID{1: {1}, 2: {1}, 3: {1}},
		Addresses: map[layout.ChunkserverID]string{1: "x"},
	})
	c := volume.New(r, e, 1<<20, nil)
	h := c.Open(placement(false), "iqn.a", before, alwaysWanted)
	s.play = func(n int, q *chunkwire.Request) *chunkwire.Result {
		switch {
		case n == 0:
			h.SetAccess(after)
			return nil
		case q.AccessGeneration < after:
			return &chunkwire.Result{Status: chunkwire.StaleAccess, AccessGeneration: after}
		}
		return &chunkwire.Result{Status: chunkwire.OK}
	}
	must(t, h.WriteAt(within(t, 10*time.Second), make([]byte, 512), 0))
	refused := func(present layout.AccessGeneration) layout.AccessGeneration {
		return c.Refused(func(layout.VolumeID) layout.AccessGeneration { return present })[placement(false).Volume]
	}
	if told := refused(before); told != after {
		t.Errorf("refused by access generation %d, want %d", told, after)
	}
	if refused(after) != 0 || refused(before) != 0 {
		t.Error("a generation that is in force is not forgotten")
	}
	want := []chunkwire.Request{{AccessGeneration: before}, {AccessGeneration: before}, {AccessGeneration: after}}
	for i, q := range s.seen {
		if i >= len(want) || q.AccessGeneration != want[i].AccessGeneration {
			t.Errorf("request %d has access generation %d", i, q.AccessGeneration)
		}
	}
	if len(s.seen) != len(want) || s.seen[2].Fence.Compare(s.seen[0].Fence) <= 0 {
		t.Errorf("%d requests, fences %v to %v", len(s.seen), s.seen[0].Fence, s.seen[len(s.seen)-1].Fence)
	}
}

// TestDoubt: a handle that was unused keeps its epoch, under a new generation, if the path has not moved or the metaserver does not
// respond. Otherwise it takes the next epoch.
func TestDoubt(t *testing.T) {
	f := newFakeCluster(1, 3, 1)
	a := &silent{Attacher: f}
	r := f.router()
	defer r.Close()
	one := volume.New(r, a, 1<<20, nil).Open(placement(false), "iqn.a", 0, alwaysWanted)
	two := volume.New(r, f, 1<<20, nil).Open(placement(false), "iqn.a", 0, alwaysWanted)
	ctx := within(t, 10*time.Second)
	block := make([]byte, 4096)
	if one.Doubt() {
		t.Error("there is an epoch before the first operation")
	}
	fence := func() layout.Fence {
		t.Helper()
		must(t, one.WriteAt(ctx, block, 0))
		f.Lock()
		defer f.Unlock()
		return slices.MaxFunc([]layout.Fence{f.fences[1], f.fences[2], f.fences[3]}, layout.Fence.Compare)
	}
	want := func(when string, epoch layout.Epoch, generation layout.Generation) {
		t.Helper()
		if got := fence(); got != (layout.Fence{Epoch: epoch, Generation: generation}) {
			t.Errorf("%s: %v", when, got)
		}
	}
	want("first", 1, 0)
	one.Doubt()
	want("stayed", 1, 1)
	want("still there", 1, 1)
	a.silent.Store(true)
	one.Doubt()
	want("no answer", 1, 2)
	a.silent.Store(false)
	must(t, two.WriteAt(ctx, block, 0))
	one.Doubt()
	want("was away", 3, 0)
	a.during = func() { // another session ends while the request is in flight
		a.during = nil
		one.Doubt()
		must(t, two.WriteAt(ctx, block, 0))
	}
	one.Doubt()
	want("left again", 5, 0)
}

// silent is an Attacher that can fail the requests to confirm a cached epoch.
type silent struct {
	volume.Attacher
	silent atomic.Bool
	during func()
}

func (s *silent) Attach(ctx context.Context, v layout.VolumeID, initiator string, had, seen layout.Epoch) (volume.Attachment, error) {
	if had != 0 && s.silent.Load() {
		return volume.Attachment{}, errors.New("no metaserver")
	}
	a, err := s.Attacher.Attach(ctx, v, initiator, had, seen)
	if s.during != nil {
		s.during()
	}
	return a, err
}

// TestProvenAfterAHang: after a hang, no request is sent or retried before a new liveness check. The epoch stays the same.
func TestProvenAfterAHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(1, 3, 1)
		g := newGate()
		var mu sync.Mutex
		var fences []layout.Fence
		r := f.router()
		c := volume.New(&tappedDoer{r, func(q *chunkwire.Request) {
			if q.Op == chunkwire.Raise {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			fences = append(fences, q.Fence)
		}}, f, 1<<20, nil)
		defer f.end(r, c)
		h := c.Open(placement(false), "iqn.a", 0, g.proof)
		ctx := within(t, 10*time.Second)
		block := make([]byte, 4096)
		done := make(chan error, 2)
		write := func(ctx context.Context, off int64) { done <- h.WriteAt(ctx, block, off) }
		write(ctx, 0)
		must(t, <-done)

		lead := func(id layout.ChunkserverID) {
			f.Lock()
			defer f.Unlock()
			for s := range f.leaders {
				f.leaders[s] = id
			}
		}
		lead(99) // without a leader, the write keeps being retried
		go write(ctx, 0)
		time.Sleep(5 * time.Millisecond)
		g.close()
		c.Hang()
		<-g.come // the write that is being retried
		given, giveUp := context.WithCancel(ctx)
		go write(given, 4096)
		<-g.come
		giveUp()
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Errorf("given up: %v", err)
		}
		lead(1)
		select {
		case err := <-done:
			t.Fatalf("done before the answer: %v", err)
		case <-time.After(30 * time.Millisecond):
		}
		g.open()
		must(t, <-done)
		mu.Lock()
		defer mu.Unlock()
		if len(fences) != 2 || fences[1] != fences[0] { // the tap does not see retries
			t.Errorf("begun under %v", fences)
		}
	})
}

func TestRefusalIsInWords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &script{play: func(int, *chunkwire.Request) *chunkwire.Result { return &chunkwire.Result{Status: chunkwire.Invalid} }}
		r := chunkclient.NewRouter(chunkclient.Options{Dial: func(string) (chunkclient.Link, error) { return s, nil }})
		defer r.Close()
		r.SetDirectory(chunkclient.Directory{
			Members:   map[layout.CopysetID][]layout.ChunkserverID{1: {1}, 2: {1}, 3: {1}},
			Addresses: map[layout.ChunkserverID]string{1: "x"},
		})
		c, m, ctx := volume.New(r, &epochs{}, 1<<20, nil), placement(false), within(t, 10*time.Second)
		for _, err := range []error{c.Open(m, "iqn.a", 0, alwaysWanted).ReadAt(ctx, make([]byte, 512), 0), c.EnforceAccess(ctx, m, 1)} {
			if err == nil || !strings.Contains(err.Error(), "finds the request invalid") {
				t.Error(err)
			}
		}
	})
}
