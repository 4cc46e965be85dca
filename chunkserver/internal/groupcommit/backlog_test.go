package groupcommit

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

func entry(index uint64, size int) []*raftpb.Entry {
	return []*raftpb.Entry{{Index: &index, Term: new(uint64(1)), Data: make([]byte, size)}}
}

func vote(term uint64) *raftpb.HardState {
	return &raftpb.HardState{Term: &term, Vote: new(uint64(1)), Commit: new(uint64(0))}
}

// hasEntries reports whether any update has entries.
func hasEntries(us []raftlog.Update) bool {
	for i := range us {
		if len(us[i].Entries) > 0 {
			return true
		}
	}
	return false
}

// TestPassesEntriesWithoutRoom: a log without space for entries is compacted, however short it is, and still accepts updates without
// entries. An update that was posted after waiting entries of its copyset waits too, unless it is a truncation that does not touch
// them.
func TestPassesEntriesWithoutRoom(t *testing.T) {
	for name, size := range map[string]int{"small": 1, "large": testLarge} {
		t.Run(name, func(t *testing.T) {
			cut := false
			l := &fakeLog{segments: 1, answer: func(us []raftlog.Update) error {
				if hasEntries(us) && !cut {
					return &raftlog.NoSpaceError{Err: syscall.ENOSPC}
				}
				for i := range us {
					cut = cut || us[i].TruncateTo == 4
				}
				return nil
			}}
			w, h := run(t, l)
			behind, passed := make(result, 9), make(result, 9)
			w.Post(raftlog.Update{Copyset: 1, Entries: entry(5, size)}, behind)
			w.Post(raftlog.Update{Copyset: 1, HardState: vote(2)}, behind)
			w.Post(raftlog.Update{Copyset: 1, TruncateTo: 5}, behind)
			w.Post(raftlog.Update{Copyset: 2, HardState: vote(3)}, passed)
			w.Post(raftlog.Update{Copyset: 3, Remove: true}, passed)
			for range 2 {
				if err := <-passed; err != nil {
					t.Fatal(err)
				}
			}
			<-h.space
			if len(behind) > 0 {
				t.Fatal("written before the entries that were posted earlier")
			}
			w.Post(raftlog.Update{Copyset: 1, TruncateTo: 4}, passed)
			for _, r := range []result{passed, behind, behind, behind} {
				if err := <-r; err != nil {
					t.Fatal(err)
				}
			}
			if l.compacted == 0 {
				t.Error("nobody looked for segments to give back")
			}
			var order []raftlog.Update
			for _, us := range l.appends {
				for _, u := range us {
					if u.Copyset == 1 {
						order = append(order, u)
					}
				}
			}
			if len(order) != 4 || order[0].TruncateTo != 4 || len(order[1].Entries) != 1 || order[2].HardState == nil || order[3].TruncateTo != 5 {
				t.Errorf("copyset 1 was written in this order: %+v", order)
			}
		})
	}
}

// TestNothingPassesAReset: a truncation does not overtake a reset or a removal, because it applies to the log as of the time it was
// posted.
func TestNothingPassesAReset(t *testing.T) {
	for name, u := range map[string]raftlog.Update{"reset": {Copyset: 1, Reset: &raftlog.ResetPoint{Index: 9}}, "remove": {Copyset: 1, Remove: true}} {
		l := backlog{}
		l.add(&raftlog.Update{Copyset: 1, Entries: entry(5, 1)})
		l.add(&u)
		if l.passes(&raftlog.Update{Copyset: 1, TruncateTo: 1}) {
			t.Errorf("a truncation passes a %s", name)
		}
		if !l.passes(&raftlog.Update{Copyset: 2, HardState: vote(1)}) {
			t.Error("another copyset waits too")
		}
	}
}

// TestShortageIsNoFullDisk: a lack of file descriptors is not reported as a full disk, because reclaiming space would not help.
func TestShortageIsNoFullDisk(t *testing.T) {
	n := 0
	l := &fakeLog{answer: func([]raftlog.Update) error {
		n++
		if n < 3 {
			return &raftlog.NoSpaceError{Err: syscall.EMFILE}
		}
		return nil
	}}
	w, h := run(t, l)
	if err := w.Do(context.Background(), raftlog.Update{Copyset: 1, Entries: entry(1, 1)}); err != nil {
		t.Fatal(err)
	}
	if len(h.space) > 0 || len(h.failed) > 0 {
		t.Errorf("told %d times that the disk is full, %d times that the log failed", len(h.space), len(h.failed))
	}
}

// TestStopWithoutRoom: when the writer stops, updates that are waiting for space get NoSpaceError, and so do those queued behind
// them.
func TestStopWithoutRoom(t *testing.T) {
	l := &fakeLog{answer: func(us []raftlog.Update) error {
		if hasEntries(us) {
			return &raftlog.NoSpaceError{Err: syscall.ENOSPC}
		}
		return nil
	}}
	w := New(sched.NewClock(nil), l, 4, testLarge, Hooks{NoSpace: func() {}})
	ctx, cancel := context.WithCancel(context.Background())
	r := make(result, 3)
	for _, size := range []int{1, testLarge} {
		w.Post(raftlog.Update{Copyset: 1, Entries: entry(1, size)}, r)
	}
	w.Post(raftlog.Update{Copyset: 1, HardState: vote(1)}, r)
	cancel()
	w.Run(ctx)
	for range 3 {
		if err := <-r; !errors.As(err, new(*raftlog.NoSpaceError)) {
			t.Errorf("told %v", err)
		}
	}
}

// TestFullDisk: several copysets write to a log on a constantly full disk, and truncate it on request. All make progress, and no
// acknowledged entry is lost.
func TestFullDisk(t *testing.T) {
	const copysets, entries = 4, 100
	mem := vfstest.NewMem()
	opts := raftlog.Options{Identity: [16]byte{1}, SegmentSize: raftlog.MinSegmentSize, Spares: 1}
	l, err := raftlog.Open(mem, "log", opts)
	if err != nil {
		t.Fatal(err)
	}
	mem.SetCapacity(6 * raftlog.MinSegmentSize)
	var mu sync.Mutex
	written := map[layout.CopysetID]uint64{}
	var w *Writer
	cut := func([]layout.CopysetID) {
		mu.Lock()
		defer mu.Unlock()
		for id, index := range written {
			w.Post(raftlog.Update{Copyset: id, TruncateTo: index}, nil)
		}
	}
	w = New(sched.NewClock(nil), l, 100, 1<<30, Hooks{
		Failed: func(err error) { t.Error(err) }, NoSpace: func() { cut(nil) }, Pinning: cut, Damaged: func(e *raftlog.CorruptError) { t.Error(e) },
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var posters, writer sync.WaitGroup
	writer.Go(func() { w.Run(ctx) })
	for id := layout.CopysetID(1); id <= copysets; id++ {
		posters.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(id), 1))
			for i := uint64(1); i <= entries; i++ {
				u := raftlog.Update{Copyset: id, Entries: entry(i, rng.IntN(1500)), HardState: vote(i)}
				if err := w.Do(ctx, u); err != nil {
					t.Errorf("copyset %d, entry %d: %v", id, i, err)
					return
				}
				mu.Lock()
				written[id] = i
				mu.Unlock()
			}
		})
	}
	posters.Wait()
	cancel()
	writer.Wait()
	if l, err = reopen(mem, l, opts); err != nil {
		t.Fatal(err)
	}
	defer l.Close() //nolint:errcheck // only read
	for id := layout.CopysetID(1); id <= copysets; id++ {
		g, ok := l.Group(id)
		if !ok {
			t.Fatalf("copyset %d is gone", id)
		}
		if last, _ := g.LastIndex(); last != entries || g.HardState().GetTerm() != entries {
			t.Errorf("copyset %d ends at %d, term %d", id, last, g.HardState().GetTerm())
		}
	}
}

func reopen(fs vfs.FS, l *raftlog.Log, opts raftlog.Options) (*raftlog.Log, error) {
	if err := l.Close(); err != nil {
		return nil, err
	}
	return raftlog.Open(fs, "log", opts)
}
