package groupcommit

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/goleak"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testLarge is from how many bytes on the tests' entries are sideloaded.
const testLarge = appendBytesMax

// fakeLog takes updates as told.
type fakeLog struct {
	mu       sync.Mutex
	loading  func(updates []raftlog.Update) // called by StoreTails
	syncing  func(updates []raftlog.Update) // called by SyncTails
	unloaded []layout.CopysetID
	appends  [][]raftlog.Update
	answer   func(updates []raftlog.Update) error
	segments int
	compact  raftlog.Compaction
	// compacted counts the calls of Compact, CompactSparse and CompactPinned, pinned those of the last.
	compacted, pinned int
	// unused counts the calls of CompactUnused.
	unused int
}

func (l *fakeLog) Append(u []raftlog.Update) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.answer != nil {
		if err := l.answer(u); err != nil {
			return err
		}
	}
	l.appends = append(l.appends, append([]raftlog.Update(nil), u...))
	return nil
}

func (l *fakeLog) SyncTails(us []raftlog.Update) {
	if l.syncing != nil {
		l.syncing(us)
	}
}

func (l *fakeLog) StoreTails(us []raftlog.Update) {
	if l.loading != nil {
		l.loading(us)
	}
}

func (l *fakeLog) Unload(u *raftlog.Update) { l.unloaded = append(l.unloaded, u.Copyset) }

func (l *fakeLog) Compact() (raftlog.Compaction, error) {
	l.compacted++
	return l.compact, nil
}

func (l *fakeLog) CompactPinned() (raftlog.Compaction, error) {
	l.pinned++
	return l.Compact()
}

func (l *fakeLog) CompactSparse() (raftlog.Compaction, error) { return l.Compact() }

func (l *fakeLog) CompactUnused() (raftlog.Compaction, error) {
	l.unused++
	return l.compact, nil
}

func (l *fakeLog) Summarize() error { return nil }
func (l *fakeLog) Length() int      { return l.segments }
func (l *fakeLog) BatchBytes() int  { return appendBytesMax }

type hooked struct {
	failed  chan error
	space   chan struct{}
	pinning chan []layout.CopysetID
	damaged chan *raftlog.CorruptError
}

func run(t *testing.T, l *fakeLog) (*Writer, *hooked) {
	h := &hooked{make(chan error, 9), make(chan struct{}, 99), make(chan []layout.CopysetID, 99), make(chan *raftlog.CorruptError, 99)}
	w := New(sched.NewClock(nil), l, 4, testLarge, Hooks{
		Failed:  func(err error) { h.failed <- err },
		NoSpace: func() { h.space <- struct{}{} },
		Pinning: func(ids []layout.CopysetID) { h.pinning <- ids },
		Damaged: func(e *raftlog.CorruptError) { h.damaged <- e },
	})
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { defer close(done); w.Run(ctx) }()
	t.Cleanup(func() { cancel(); <-done })
	return w, h
}

func TestGathers(t *testing.T) {
	gate := make(chan struct{})
	l := &fakeLog{}
	first := true
	l.answer = func([]raftlog.Update) error {
		if first {
			first = false
			<-gate
		}
		return nil
	}
	w, _ := run(t, l)
	results := make(result, 100)
	for i := range 100 {
		w.Post(raftlog.Update{Copyset: layout.CopysetID(i + 1)}, results)
		if i == 0 {
			for { // until it is being written
				w.mu.Lock()
				n := len(w.mu.queue)
				w.mu.Unlock()
				if n == 0 {
					break
				}
				time.Sleep(time.Millisecond)
			}
		}
	}
	close(gate)
	for range 100 {
		if err := <-results; err != nil {
			t.Fatal(err)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.appends) != 2 {
		t.Errorf("%d appends, want 2", len(l.appends))
	}
	next := layout.CopysetID(1)
	for _, a := range l.appends {
		for _, u := range a {
			if u.Copyset != next {
				t.Fatalf("copyset %d where %d was posted", u.Copyset, next)
			}
			next++
		}
	}
}

// TestLargeGoAside: while large entries are sideloaded others are appended, but those of the same copyset stay in order.
func TestLargeGoAside(t *testing.T) {
	gate, begun := make(chan struct{}), make(chan int, 9)
	l := &fakeLog{loading: func(us []raftlog.Update) {
		begun <- len(us)
		<-gate
	}}
	w, _ := run(t, l)
	large := []*raftpb.Entry{{Data: make([]byte, testLarge)}}
	one, two := make(result, 9), make(result, 9)
	w.Post(raftlog.Update{Copyset: 1, Entries: large}, one)
	if n := <-begun; n != 1 {
		t.Errorf("%d updates were loaded", n)
	}
	for range 3 {
		w.Post(raftlog.Update{Copyset: 1}, one)
		w.Post(raftlog.Update{Copyset: 2}, two)
		if err := <-two; err != nil {
			t.Fatal(err)
		}
	}
	w.Post(raftlog.Update{Copyset: 3, Entries: large}, one)
	if len(one) > 0 {
		t.Fatal("written before it was loaded")
	}
	close(gate)
	for range 5 {
		if err := <-one; err != nil {
			t.Fatal(err)
		}
	}
	w.Post(raftlog.Update{Copyset: 1}, one)
	if err := <-one; err != nil {
		t.Fatal(err)
	}
	if n := len(begun); n != 1 {
		t.Errorf("%d more loads, want one for all that waited", n)
	}
	w.mu.Lock()
	if len(w.mu.behind) != 0 || w.mu.unwritten != 0 {
		t.Errorf("copysets %v are thought to be behind, %d updates to be loaded", w.mu.behind, w.mu.unwritten)
	}
	w.mu.Unlock()
	seen := 0
	for _, a := range l.appends {
		for _, u := range a {
			if u.Copyset == 1 {
				seen++
				if (seen == 1) != (len(u.Entries) > 0) {
					t.Errorf("update %d of copyset 1 has %d entries", seen, len(u.Entries))
				}
			}
		}
	}
}

func TestBytesBound(t *testing.T) {
	l := &fakeLog{}
	w, _ := run(t, l)
	results := make(result, 8)
	data := make([]byte, appendBytesMax/2)
	for range 4 {
		w.Post(raftlog.Update{Copyset: 1, Entries: []*raftpb.Entry{{Data: data}}}, results)
	}
	for range 4 {
		if err := <-results; err != nil {
			t.Fatal(err)
		}
	}
	for _, a := range l.appends {
		if len(a) > 1 {
			t.Errorf("%d large updates in one append", len(a))
		}
	}
}

func TestBugIsAlone(t *testing.T) {
	l := &fakeLog{answer: func(us []raftlog.Update) error {
		for _, u := range us {
			if u.Copyset == 2 {
				return &raftlog.UpdateError{Copyset: 2}
			}
		}
		return nil
	}}
	w, h := run(t, l)
	var out [4]result
	for i := range out {
		out[i] = make(result, 1)
		w.Post(raftlog.Update{Copyset: layout.CopysetID(i)}, out[i])
	}
	for i := range out {
		if err := <-out[i]; (err != nil) != (i == 2) {
			t.Errorf("update %d: %v", i, err)
		}
	}
	if len(h.failed) != 0 {
		t.Error("the log was given up")
	}
	if !slices.Equal(l.unloaded, []layout.CopysetID{2}) {
		t.Errorf("given back: %v", l.unloaded)
	}
}

func TestNoSpaceWaits(t *testing.T) {
	n := 0
	l := &fakeLog{answer: func([]raftlog.Update) error {
		n++
		if n < 3 {
			return &raftlog.NoSpaceError{Err: errors.New("full")}
		}
		return nil
	}}
	w, h := run(t, l)
	if err := w.Do(context.Background(), raftlog.Update{Copyset: 1, Entries: entry(1, 1)}); err != nil {
		t.Fatal(err)
	}
	if len(h.space) != 2 {
		t.Errorf("told %d times, want 2", len(h.space))
	}
}

func TestFailureIsFinal(t *testing.T) {
	n := 0
	l := &fakeLog{answer: func([]raftlog.Update) error {
		n++
		return &raftlog.FailedError{Op: "sync", Err: errors.New("EIO")}
	}}
	w, h := run(t, l)
	for range 3 {
		if err := w.Do(context.Background(), raftlog.Update{Copyset: 1}); !errors.As(err, new(*raftlog.FailedError)) {
			t.Fatal(err)
		}
	}
	if n != 1 || len(h.failed) != 1 {
		t.Errorf("%d tries, told %d times; want one of each", n, len(h.failed))
	}
}

func TestPinning(t *testing.T) {
	l := &fakeLog{segments: 9, compact: raftlog.Compaction{Pinning: []layout.CopysetID{5}}}
	_, h := run(t, l)
	select {
	case ids := <-h.pinning:
		if len(ids) != 1 || ids[0] != 5 {
			t.Errorf("pinning %v", ids)
		}
	case <-time.After(time.Minute):
		t.Error("not told")
	}
}

// TestDamaged: an entry that can not be moved is told once, its copyset is asked for a checkpoint until it is gone, however short
// the log is, and the log has not failed.
func TestDamaged(t *testing.T) {
	l := &fakeLog{segments: 3, compact: raftlog.Compaction{
		Pinning: []layout.CopysetID{5}, Damaged: &raftlog.CorruptError{Segment: "x", Copyset: 5},
	}}
	w, h := run(t, l)
	for range 2 {
		select {
		case ids := <-h.pinning:
			if len(ids) != 1 || ids[0] != 5 {
				t.Errorf("pinning %v", ids)
			}
		case err := <-h.failed:
			t.Fatal(err)
		case <-time.After(time.Minute):
			t.Fatal("not told")
		}
	}
	if len(h.damaged) != 1 {
		t.Errorf("told %d times", len(h.damaged))
	}
	done := make(result, 1)
	w.Post(raftlog.Update{Copyset: 5, TruncateTo: 1}, done)
	select {
	case err := <-done:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(time.Minute):
		t.Error("the log does not go on")
	}
}

func TestStopped(t *testing.T) {
	w := New(sched.NewClock(nil), &fakeLog{}, 4, 1<<30, Hooks{})
	ctx, cancel := context.WithCancel(context.Background())
	r := make(result, 1)
	w.Post(raftlog.Update{Copyset: 1}, r)
	cancel()
	w.Run(ctx)
	if err := <-r; err != nil {
		t.Errorf("what was posted before: %v", err)
	}
	if err := w.Do(context.Background(), raftlog.Update{Copyset: 1}); !errors.Is(err, sched.ErrStopped) {
		t.Errorf("after it: %v", err)
	}
}

// TestShortLogIsReused: a short log frees its unused segments once after a truncation, and moves no entries.
func TestShortLogIsReused(t *testing.T) {
	l := &fakeLog{segments: 2}
	w := New(sched.NewClock(nil), l, 16, testLarge, Hooks{})
	for i, step := range []struct{ truncateTo, unused int }{{0, 0}, {7, 1}, {0, 1}} {
		w.write(t.Context(), []request{{update: raftlog.Update{Copyset: 1, TruncateTo: uint64(step.truncateTo)}}})
		w.compact()
		if l.unused != step.unused || l.compacted != 0 {
			t.Errorf("step %d: %d calls of CompactUnused, %d of Compact", i, l.unused, l.compacted)
		}
	}
}

// TestPinned: entries are written again, as often as needed, when telling the copysets that pin the log has been of no use.
func TestPinned(t *testing.T) {
	for _, c := range []struct{ segments, pinned int }{{4 * pinnedTimes, 0}, {4*pinnedTimes + 1, 1}} {
		l := &fakeLog{segments: c.segments}
		w := New(sched.NewClock(nil), l, 4, testLarge, Hooks{Pinning: func([]layout.CopysetID) {}})
		w.compact()
		if l.compacted != 1 || l.pinned != c.pinned {
			t.Errorf("%d segments, 4 are wanted: %d looks, %d of them for a pinned log", c.segments, l.compacted, l.pinned)
		}
	}
}
