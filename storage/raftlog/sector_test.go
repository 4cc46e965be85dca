package raftlog

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog/internal/codec"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// place is where a record lies.
type place struct {
	segment string
	off     int
}

// hurtPayloads flips a bit in the payloads of some records of a closed log and returns their places, and the copysets whose last state is one
// of them.
func hurtPayloads(t *testing.T, rng *rand.Rand, fs vfs.FS) (hurt map[place]bool, lost map[layout.CopysetID]bool) {
	t.Helper()
	hurt = map[place]bool{}
	lost = map[layout.CopysetID]bool{}
	for _, name := range segmentNames(t, fs) {
		eachBatch(t, readFile(t, fs, name), func(_ int, records []located) {
			for _, r := range records {
				hit := r.Length > 0 && r.Copyset != 0 && rng.IntN(15) == 0
				if hit {
					at := int64(r.payload + rng.IntN(int(r.Length)))
					patch(t, fs, name, at, []byte{readFile(t, fs, name)[at] ^ 0x10})
					hurt[place{name, r.off}] = true
				}
				switch r.Type {
				case codec.State, codec.Reset:
					lost[r.Copyset] = hit
				case codec.Remove:
					delete(lost, r.Copyset)
				}
			}
		})
	}
	return hurt, lost
}

// segmentNames returns the names of the segments, oldest first.
func segmentNames(t *testing.T, fs vfs.FS) (names []string) {
	t.Helper()
	all, err := fs.List("log")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range all {
		if strings.HasSuffix(name, segmentSuffix) {
			names = append(names, name)
		}
	}
	return names
}

// without returns the model of a log after damage: copysets are lost, and entries do not read back, which it checks.
func (m model) without(t *testing.T, l *Log, hurt map[place]bool, lost map[layout.CopysetID]bool) (next model, unread int) {
	t.Helper()
	next = model{}
	for id, want := range m {
		g, ok := l.Group(id)
		if ok == lost[id] {
			t.Fatalf("copyset %d is there: %v, its last state is damaged: %v", id, ok, lost[id])
		}
		if !ok {
			continue
		}
		next[id] = want
		for i, e := range want.entries {
			s := &g.mu.slots[i]
			got, err := g.Entries(e.GetIndex(), e.GetIndex()+1, 1<<40)
			bad := errors.As(err, new(*CorruptError))
			if bad != hurt[place{s.seg.name(), int(s.off)}] || !bad && (err != nil || !bytes.Equal(got[0].GetData(), e.GetData())) {
				t.Fatalf("copyset %d, entry %d: %v", id, e.GetIndex(), err)
			}
			if bad {
				unread++
			}
		}
		if unread == 0 {
			if err := want.diff(g); err != nil {
				t.Fatalf("copyset %d: %v", id, err)
			}
		}
	}
	return next, unread
}

// TestDamagedPayloads damages payloads all over logs: each costs what it was part of and no more. What is lost does not come back when its
// copyset begins anew.
func TestDamagedPayloads(t *testing.T) {
	unread, gone := 0, 0
	for seed := range uint64(60) {
		rng := rand.New(rand.NewPCG(seed, 7))
		fs := vfstest.NewMem()
		l, _ := openSide(t, fs)
		m := model{}
		for range 40 {
			us := randomUpdates(rng, m, 5)
			mustAppend(t, l, us...)
			m, _ = m.with(us)
			if rng.IntN(5) == 0 {
				if _, err := l.Compact(); err != nil {
					t.Fatal(err)
				}
			}
		}
		mustClose(t, l)
		hurt, lost := hurtPayloads(t, rng, fs)
		l, _ = openSide(t, fs)
		if len(l.Damaged()) != len(hurt) {
			t.Fatalf("seed %d: told of %d damaged records, %d are", seed, len(l.Damaged()), len(hurt))
		}
		left, n := m.without(t, l, hurt, lost)
		unread += n
		gone = gone + len(m) - len(left)
		if n > 0 {
			continue
		}
		for range 20 { // the copysets that were lost are among them
			us := randomUpdates(rng, left, 5)
			mustAppend(t, l, us...)
			left, _ = left.with(us)
		}
		mustClose(t, l)
		l, _ = openSide(t, fs)
		if err := left.diff(l); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
	if unread < 20 || gone < 20 {
		t.Errorf("%d entries and %d copysets were lost: the test hardly can fail", unread, gone)
	}
}

// TestUnreadableSectors: pages that the disk refuses to read are damage like any other, until they are too many.
func TestUnreadableSectors(t *testing.T) {
	mem := vfstest.NewMem()
	var from, to int64 // of the first segment
	fs := vfstest.NewFault(mem, func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpReadAt && op.Base() == segmentName(1) && op.Offset < to && op.Offset+op.Length > from {
			return vfstest.Fault{Err: syscall.EIO}
		}
		return vfstest.Fault{}
	})
	opts := testOptions()
	opts.SegmentSize = 1 << 20
	opts.CacheBytes = -1
	l := mustOpen(t, fs, opts)
	mustAppend(t, l, Update{Copyset: 1, Entries: run(1, 3, 1, 100_000)}, Update{Copyset: 2, HardState: hard(3, 2, 0)})
	mustClose(t, l)
	from, to = 150_000, 160_000
	l = mustOpen(t, fs, opts)
	g, _ := l.Group(1)
	for i, bad := range []bool{false, true, false} {
		es, err := g.Entries(uint64(i+1), uint64(i+2), 1<<30)
		if errors.As(err, new(*CorruptError)) != bad || !bad && (err != nil || len(es) != 1) {
			t.Errorf("entry %d: %v", i+1, err)
		}
	}
	if g, ok := l.Group(2); !ok || g.HardState().GetTerm() != 3 {
		t.Error("copyset 2 has nothing there, and lost its vote")
	}
	mustClose(t, l)
	from, to = 0, 1
	l = mustOpen(t, fs, opts)
	if n := len(l.Copysets()); n != 2 {
		t.Errorf("without the header of the segment: %d copysets", n)
	}
	mustClose(t, l)
	from = 4096
	to = 1 << 20
	if _, err := Open(fs, "log", opts); !errors.Is(err, syscall.EIO) {
		t.Errorf("of a disk that reads nothing: %v", err)
	}
}

// TestPassingReadErrors: read errors that end during the recovery cost no entry and no copyset.
func TestPassingReadErrors(t *testing.T) {
	for failures := 1; failures < 12; failures++ {
		left := 0
		fs := vfstest.NewFault(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
			if op.Kind != vfstest.OpReadAt || op.Length < pageSize || left == 0 {
				return vfstest.Fault{}
			}
			left--
			return vfstest.Fault{Err: syscall.EIO}
		})
		opts := testOptions()
		opts.SegmentSize = 1 << 20
		opts.CacheBytes = -1
		l := mustOpen(t, fs, opts)
		mustAppend(t, l, Update{Copyset: 1, Entries: run(1, 3, 1, 10_000), HardState: hard(3, 2, 0)})
		mustClose(t, l)

		left = failures
		l = mustOpen(t, fs, opts)
		if _, ok := l.Group(1); !ok || len(l.Damaged()) > 0 {
			t.Errorf("after %d read errors: the copyset exists: %v, damage: %v", failures, ok, l.Damaged())
		}
		mustClose(t, l)
	}
}
