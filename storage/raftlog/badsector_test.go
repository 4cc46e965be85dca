package raftlog

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog/internal/codec"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// written is the files of a log, with their expected content.
type written struct {
	fs *vfstest.Mem
	m  model
	// before is the model without the last Append, whose batch starts at offset last in the newest segment.
	before model
	last   int
	closed bool
	// records lists the records of each segment, and home locates the last state of each copyset.
	records map[string][]located
	home    map[layout.CopysetID]place
}

// write creates a log of a few segments, and closes or kills it.
func write(t *testing.T, seed uint64, closed bool) *written {
	t.Helper()
	rng := rand.New(rand.NewPCG(seed, 9))
	w := &written{fs: vfstest.NewMem(), m: model{}, closed: closed, records: map[string][]located{}, home: map[layout.CopysetID]place{}}
	l := mustOpen(t, w.fs, testOptions())
	for i := range 50 {
		if i == 40 {
			l = w.tear(t, l)
		}
		us := randomUpdates(rng, w.m, 6)
		if i == 49 {
			us = []Update{{Copyset: 7, HardState: hard(5, 6, 7)}} // a vote
		}
		w.before = w.m
		w.m, _ = w.m.with(us)
		mustAppend(t, l, us...)
		if i%10 == 9 {
			if _, err := l.Compact(); err != nil {
				t.Fatal(err)
			}
		}
	}
	w.last = int(l.off) - codec.BatchHeader
	if closed {
		mustClose(t, l)
	}
	w.fs = w.fs.Crash(nil)
	for _, name := range segmentNames(t, w.fs) {
		eachBatch(t, readFile(t, w.fs, name), func(at int, records []located) {
			w.last = at
			w.records[name] = append(w.records[name], records...)
			for _, r := range records {
				if r.Type == codec.State || r.Type == codec.Reset {
					w.home[r.Copyset] = place{name, r.off}
				}
			}
		})
	}
	return w
}

// tear kills the log after tearing the first of two batches. Their remains lie beyond the end of the log.
func (w *written) tear(t *testing.T, l *Log) *Log {
	t.Helper()
	mustAppend(t, l, Update{Copyset: 8, HardState: hard(1, 1, 1)})
	w.m, _ = w.m.with([]Update{{Copyset: 8, HardState: hard(1, 1, 1)}})
	name := l.active.name()
	at := l.off
	for i := range uint64(9) {
		l.durable = 0 // as if they were not synced
		mustAppend(t, l, Update{Copyset: 8, HardState: hard(2+i, 2, 2)})
	}
	if l.active.name() == name {
		patch(t, w.fs, name, at, make([]byte, codec.BatchHeader))
	} else {
		w.m, _ = w.m.with([]Update{{Copyset: 8, HardState: hard(10, 2, 2)}})
	}
	w.fs = w.fs.Crash(nil)
	l = mustOpen(t, w.fs, testOptions())
	if err := w.m.diff(l); err != nil {
		t.Fatal(err)
	}
	return l
}

// hit returns what damage to [from, to) of a segment destroys: the entries whose records it overlaps, and the copysets whose last
// state it overlaps.
func (w *written) hit(name string, from, to int) (entries map[place]bool, lost map[layout.CopysetID]bool) {
	entries = map[place]bool{}
	lost = map[layout.CopysetID]bool{}
	for _, r := range w.records[name] {
		end := r.payload + int(r.Length)
		if from < end && r.off < to {
			entries[place{name, r.off}] = true
		}
		if w.home[r.Copyset] == (place{name, r.off}) && from < end && r.payload < to {
			lost[r.Copyset] = true
		}
	}
	return entries, lost
}

// check compares a log with the model, except for the damaged entries and lost copysets.
func (m model) check(t *testing.T, l *Log, entries map[place]bool, lost map[layout.CopysetID]bool) {
	t.Helper()
	for id, want := range m {
		g, ok := l.Group(id)
		if ok == lost[id] {
			t.Fatalf("copyset %d is there: %v, its last state is damaged: %v", id, ok, lost[id])
		}
		if !ok {
			continue
		}
		hs := g.HardState()
		last := g.mu.trunc + uint64(len(g.mu.slots))
		if n := (codec.HardState{Term: hs.GetTerm(), Vote: hs.GetVote(), Commit: hs.GetCommit()}); n != want.hs || last != want.last() || g.mu.trunc != want.trunc {
			t.Fatalf("copyset %d: %v with entries (%d, %d], want %v with (%d, %d]", id, n, g.mu.trunc, last, want.hs, want.trunc, want.last())
		}
		for i, e := range want.entries {
			s := &g.mu.slots[i]
			got, err := g.Entries(e.GetIndex(), e.GetIndex()+1, 1<<40)
			bad := errors.As(err, new(*CorruptError))
			if bad != entries[place{s.seg.name(), int(s.off)}] || s.term != e.GetTerm() || !bad && (err != nil || !bytes.Equal(got[0].GetData(), e.GetData())) {
				t.Fatalf("copyset %d, entry %d: %v", id, e.GetIndex(), err)
			}
		}
	}
	for _, id := range l.Copysets() {
		if m[id] == nil {
			t.Fatalf("copyset %d came back", id)
		}
	}
}

// TestBadSectors damages each sector of several logs, one at a time. Only the entries in the sector and the copysets whose last
// state is there are lost, and the log stays usable. The last page has no copy, so Open fails if it is unreadable. If the log was
// killed, silent damage to that page may be taken for a torn write.
func TestBadSectors(t *testing.T) {
	const sector = 512
	opened := 0
	refusals := 0
	gone := 0
	for seed := range uint64(scaled(12, 4)) {
		w := write(t, seed, seed%2 == 0)
		names := segmentNames(t, w.fs)
		for _, name := range names {
			size := len(readFile(t, w.fs, name))
			for from := 0; from < size; from += sector {
				for _, unreadable := range []bool{false, true} {
					to := from + sector
					if unreadable {
						if from%pageSize != 0 {
							continue
						}
						to = from + pageSize
					}
					newest := name == names[len(names)-1]
					l := w.damaged(t, name, from, to, unreadable)
					if l == nil {
						refusals++
						if !newest || to <= w.last&^(pageSize-1) || w.closed && !unreadable {
							t.Fatalf("seed %d: refused for damage to %s [%d, %d), the last batch is at %d", seed, name, from, to, w.last)
						}
						continue
					}
					opened++
					entries, lost := w.hit(name, from, to)
					gone += len(lost)
					if !w.closed && newest && !unreadable && to > w.last && w.before.diff(l) == nil {
						mustClose(t, l)
						continue // indistinguishable from a torn write
					}
					w.m.check(t, l, entries, lost)
					w.goOn(t, l, entries, lost)
				}
			}
		}
	}
	t.Logf("%d logs opened, %d were refused, %d copysets were lost", opened, refusals, gone)
	if refusals == 0 || gone == 0 {
		t.Error("the test hardly can fail")
	}
}

// damaged opens the log with damage to a segment. It returns nil when the log is refused.
func (w *written) damaged(t *testing.T, name string, from, to int, unreadable bool) *Log {
	t.Helper()
	mem := w.fs.Crash(nil)
	bad := unreadable
	fs := vfstest.NewFault(mem, func(op vfstest.Op) vfstest.Fault {
		if bad && op.Base() == name && op.Offset < int64(to) && op.Offset+op.Length > int64(from) {
			switch op.Kind {
			case vfstest.OpReadAt:
				return vfstest.Fault{Err: syscall.EIO}
			case vfstest.OpWriteAt: // the disk remaps the sector
				bad = false
			}
		}
		return vfstest.Fault{}
	})
	if !unreadable {
		b := readFile(t, mem, name)[from:to]
		for i := range b {
			b[i] ^= 0xff
		}
		patch(t, mem, name, int64(from), b)
	}
	opts := testOptions()
	opts.CacheBytes = -1
	l, err := Open(fs, "log", opts)
	if err != nil {
		if !errors.As(err, new(*CorruptError)) {
			t.Fatalf("damage to %s [%d, %d): %v", name, from, to, err)
		}
		return nil
	}
	return l
}

// goOn stores a vote in each surviving copyset, and recreates the lost ones. Both must survive a restart.
func (w *written) goOn(t *testing.T, l *Log, entries map[place]bool, lost map[layout.CopysetID]bool) {
	t.Helper()
	m := w.m
	for id := range w.m {
		u := []Update{{Copyset: id, HardState: hard(90, uint64(id), 0)}}
		if lost[id] {
			m, _ = m.with([]Update{{Copyset: id, Remove: true}})
		}
		m, _ = m.with(u)
		mustAppend(t, l, u...)
	}
	fs := l.fs
	mustClose(t, l)
	opts := testOptions()
	opts.CacheBytes = -1
	l = mustOpen(t, fs, opts)
	m.check(t, l, entries, nil)
	mustClose(t, l)
}

// TestTornBeforeASegment: a batch is torn, and the next one goes to a new segment because it does not fit in its place. The remains
// of the torn batch are not part of the log.
func TestTornBeforeASegment(t *testing.T) {
	fs := vfstest.NewMem()
	l := mustOpen(t, fs, testOptions())
	mustAppend(t, l, Update{Copyset: 1, Entries: run(1, 1, 1, 5000)})
	at := l.off
	mustAppend(t, l, Update{Copyset: 1, Entries: run(2, 2, 1, 500)})
	patch(t, fs, segmentName(1), at+300, []byte("torn"))
	fs = fs.Crash(nil)
	l = mustOpen(t, fs, testOptions())
	mustAppend(t, l, Update{Copyset: 1, Entries: run(2, 2, 2, 9000)})
	if l.active.number != 2 {
		t.Fatal("there was room")
	}
	l = mustOpen(t, fs.Crash(nil), testOptions())
	g, _ := l.Group(1)
	if last, _ := g.LastIndex(); last != 2 || len(l.Damaged()) > 0 {
		t.Errorf("entries up to %d; %v", last, l.Damaged())
	}
}
