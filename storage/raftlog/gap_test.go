package raftlog

import (
	"bytes"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog/internal/codec"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// retainedLog is a log whose copysets were checkpointed, but not truncated.
type retainedLog struct {
	written
	// checkpoints is what the last summary says, and summary is where that begins.
	checkpoints map[layout.CopysetID]uint64
	summary     place
	// needed are the records of the entries after the checkpoints.
	needed map[place]bool
}

func writeRetained(t *testing.T, seed uint64) *retainedLog {
	t.Helper()
	rng := rand.New(rand.NewPCG(seed, 11))
	w := &retainedLog{checkpoints: map[layout.CopysetID]uint64{}, needed: map[place]bool{}}
	w.fs = vfstest.NewMem()
	w.m = model{}
	l := mustOpen(t, w.fs, testOptions())
	add := func(us ...Update) {
		w.m, _ = w.m.with(us)
		mustAppend(t, l, us...)
	}
	const idle, stuck = 20, 21 // they write nothing more, and one is never checkpointed
	add(Update{Copyset: idle, Entries: run(1, 3, 1, 50), HardState: hard(4, 2, 3)}, Update{Copyset: stuck, Entries: run(1, 2, 1, 50)})
	for i := range 130 {
		us := randomUpdates(rng, w.m, 5)
		rewrites := func(u Update) bool {
			return len(u.Entries) > 0 && u.Reset == nil && u.Entries[0].GetIndex() <= w.checkpoints[u.Copyset]
		}
		if !slices.ContainsFunc(us, rewrites) {
			add(us...)
			for _, u := range us {
				if u.Remove || u.Reset != nil {
					delete(w.checkpoints, u.Copyset)
				}
			}
		}
		if i == 30 && seed%3 == 0 {
			l = w.tear(t, l)
		}
		if i == 50 || i == 110 {
			w.checkpoint(t, l, stuck)
		}
	}

	for id, g := range l.mu.groups {
		for i, s := range g.mu.slots {
			if g.mu.trunc+1+uint64(i) > w.checkpoints[id] {
				w.needed[place{s.seg.name(), int(s.off)}] = true
			}
		}
	}
	mustClose(t, l)
	w.records = map[string][]located{}
	for _, name := range segmentNames(t, w.fs) {
		eachBatch(t, readFile(t, w.fs, name), func(at int, records []located) {
			w.records[name] = append(w.records[name], records...)
			if len(records) > 0 && records[0].IsSummary() {
				w.summary = place{name, at}
			}
		})
	}
	return w
}

// checkpoint checkpoints all copysets but one, and all of their entries but the last.
func (w *retainedLog) checkpoint(t *testing.T, l *Log, except layout.CopysetID) {
	t.Helper()
	for id, m := range w.m {
		if g, _ := l.Group(id); id != except && len(m.entries) > 0 {
			w.checkpoints[id] = max(w.checkpoints[id], m.last()-uint64(id)%2)
			g.Checkpointed(w.checkpoints[id])
			g.Retain(true)
		}
	}
	mustSummarize(t, l)
}

// harmless reports whether the range of a segment precedes the last summary, and has no entry that is needed.
func (w *retainedLog) harmless(name string, from, to int) bool {
	if name > w.summary.segment || name == w.summary.segment && to > w.summary.off {
		return false
	}
	// A gap takes whole batches.
	const batchMax = 10 << 10
	hit, _ := w.hit(name, from-batchMax, to+batchMax)
	return !slices.ContainsFunc(slices.Collect(maps.Keys(hit)), func(p place) bool { return w.needed[p] })
}

// checkNeeded checks that a log has every vote, and every entry after the checkpoints. It returns what the log holds.
func (w *retainedLog) checkNeeded(t *testing.T, l *Log, hit map[place]bool) model {
	t.Helper()
	left := model{}
	for id, want := range w.m {
		g, ok := l.Group(id)
		if !ok { // only for a damaged last state, as without a gap
			if !slices.ContainsFunc(l.Damaged(), func(e *CorruptError) bool { return e.Copyset == id && strings.Contains(e.Reason, "last state") }) {
				t.Fatalf("copyset %d is lost: %v", id, l.Damaged())
			}
			continue
		}
		if g.mu.trunc < want.trunc || g.mu.trunc > max(want.trunc, w.checkpoints[id]) {
			t.Fatalf("copyset %d is truncated at %d, and was at %d with a checkpoint at %d", id, g.mu.trunc, want.trunc, w.checkpoints[id])
		}
		cut, _ := model{id: want}.with([]Update{{Copyset: id, TruncateTo: g.mu.trunc}})
		left[id] = cut[id]
		if g.mu.truncTerm != cut[id].truncTerm {
			t.Fatalf("copyset %d starts after term %d instead of %d", id, g.mu.truncTerm, cut[id].truncTerm)
		}
	}
	left.check(t, l, hit, nil)
	return left
}

// TestGaps destroys several pages at each place of logs with retained entries. A log opens if the damage precedes a
// summary and spares the entries after the checkpoints. Whenever it opens, it has all votes and those entries.
func TestGaps(t *testing.T) {
	var closed, refused int
	for seed := range uint64(scaled(9, 3)) {
		w := writeRetained(t, seed)
		for _, name := range segmentNames(t, w.fs) {
			size := len(readFile(t, w.fs, name))
			for i := range size / pageSize * 6 {
				from, pages, unreadable := i/6*pageSize, 2+i%3, i%2 == 0
				to := min(from+pages*pageSize, size)
				if name == slices.Max(segmentNames(t, w.fs)) && !unreadable && (name > w.summary.segment || to > w.summary.off) {
					continue // silent damage to the end of the log looks like a torn tail
				}
				l := w.damaged(t, name, from, to, unreadable)
				if l == nil {
					refused++
					if w.harmless(name, from, to) {
						t.Fatalf("seed %d: refused for damage to %s [%d, %d), unreadable: %v", seed, name, from, to, unreadable)
					}
					continue
				}
				hit, _ := w.hit(name, from, to)
				left := w.checkNeeded(t, l, hit)
				if g, ok := l.Group(20); ok && g.mu.trunc > 0 {
					closed++
				}
				(&written{m: left}).goOn(t, l, hit, nil)
			}
		}
	}
	t.Logf("%d logs opened with a gap, %d were refused", closed, refused)
	if closed < 50 || refused < 20 {
		t.Error("the test hardly can fail")
	}
}

// gapLog returns a log with a long copyset 1, and a copyset 2 with one entry. lost is appended in the middle of the range
// that destroy damages. Copyset 1 is checkpointed at its end.
func gapLog(t *testing.T, lost Update) (l *Log, fs *vfstest.Mem, destroy func(*vfstest.Mem) (repair func(*vfstest.Mem))) {
	t.Helper()
	fs = vfstest.NewMem()
	opts := testOptions()
	opts.SegmentSize = 1 << 20
	l = mustOpen(t, fs, opts)
	mustAppend(t, l, Update{Copyset: 2, Entries: run(1, 1, 1, 10), HardState: hard(1, 1, 0)})
	var from int64
	for i := uint64(1); i <= 100; i++ {
		mustAppend(t, l, Update{Copyset: 1, Entries: run(i, i, 1, 1000), HardState: hard(1, 1, i)})
		if i == 50 {
			from = l.off&^(pageSize-1) - pageSize
			mustAppend(t, l, lost)
		}
	}
	g, _ := l.Group(1)
	g.Retain(true)
	g.Checkpointed(100)
	return l, fs, func(fs *vfstest.Mem) func(*vfstest.Mem) {
		old := readFile(t, fs, segmentName(1))[from : from+4*pageSize]
		patch(t, fs, segmentName(1), from, bytes.Repeat([]byte{0xa5}, len(old)))
		return func(fs *vfstest.Mem) { patch(t, fs, segmentName(1), from, old) }
	}
}

func mustSummarize(t *testing.T, l *Log) {
	t.Helper()
	if err := l.Summarize(); err != nil {
		t.Fatal(err)
	}
}

// TestGapNeedsEvidence: what a gap may have held is taken from a durable summary, or the log is refused.
func TestGapNeedsEvidence(t *testing.T) {
	vote := Update{Copyset: 2, HardState: hard(7, 3, 0)}
	for name, c := range map[string]struct {
		lost Update
		// summary is 0 for none, 1 for one that no batch follows, and 2 for a complete one.
		summary int
		opens   bool
	}{
		"a vote":                          {vote, 2, true},
		"a removal":                       {Update{Copyset: 2, Remove: true}, 2, true},
		"a reset":                         {Update{Copyset: 2, Reset: &ResetPoint{Index: 9, Term: 2}}, 2, true},
		"a new copyset":                   {Update{Copyset: 3, HardState: hard(2, 2, 0)}, 2, true},
		"no summary":                      {vote, 0, false},
		"a summary that may be left over": {vote, 1, false},
		"the last entry":                  {Update{Copyset: 2, Entries: run(2, 2, 1, 10)}, 2, false},
		"the replacement of an entry":     {Update{Copyset: 2, Entries: run(1, 1, 2, 10)}, 2, false},
	} {
		t.Run(name, func(t *testing.T) {
			l, fs, destroy := gapLog(t, c.lost)
			at := l.off
			if c.summary > 0 {
				mustSummarize(t, l)
			}
			fs = fs.Crash(nil)
			if c.summary == 1 {
				h, _ := codec.ParseBatch(readFile(t, fs, segmentName(1)), int(at), l.active.seed)
				patch(t, fs, segmentName(1), at+int64(h.Length), make([]byte, codec.BatchHeader))
			}
			destroy(fs)
			if !c.opens {
				refused[*CorruptError](t, fs, l.opts)
				return
			}

			want, _ := model{}.with([]Update{
				{Copyset: 1, Reset: &ResetPoint{Index: 100, Term: 1}, HardState: hard(1, 1, 100)},
				{Copyset: 2, Entries: run(1, 1, 1, 10), HardState: hard(1, 1, 0)},
				c.lost,
			})
			l = mustOpen(t, fs, l.opts)
			if err := want.diff(l); err != nil || len(l.Damaged()) == 0 {
				t.Errorf("%v; damage: %v", err, l.Damaged())
			}
		})
	}
}

// TestGapStaysTruncated: entries that a gap has cost do not return with the sectors, because their blocks were freed. A
// summary truncates nothing in an intact log.
func TestGapStaysTruncated(t *testing.T) {
	l, fs, destroy := gapLog(t, Update{Copyset: 2})
	mustSummarize(t, l)
	first := func(fs *vfstest.Mem) uint64 {
		g, _ := mustOpen(t, fs, l.opts).Group(1)
		index, _ := g.FirstIndex()
		return index
	}
	if index := first(fs.Crash(nil)); index != 1 {
		t.Errorf("an intact log starts at %d", index)
	}

	fs = fs.Crash(nil)
	repair := destroy(fs)
	if in, err := Inspect(fs, "log", testID); err != nil || len(in.Damaged) == 0 {
		t.Errorf("the inspection: %+v, %v", in, err)
	}
	first(fs)
	fs = fs.Crash(nil)
	repair(fs)
	if index := first(fs); index != 101 {
		t.Errorf("the log starts at %d", index)
	}
}

// TestSummaryOnlyWhileRetained: a summary costs nothing in a healthy cluster, and is not repeated without a checkpoint.
func TestSummaryOnlyWhileRetained(t *testing.T) {
	l, fs, _ := gapLog(t, Update{Copyset: 2})
	g, _ := l.Group(1)
	writes := func() bool {
		before := l.off
		mustSummarize(t, l)
		return l.off != before
	}
	g.Retain(false)
	if writes() {
		t.Error("a summary without retained entries")
	}
	g.Retain(true)
	if !writes() || writes() {
		t.Error("not exactly one summary")
	}
	mustClose(t, l)
	if err := l.Summarize(); !errors.Is(err, ErrClosed) || len(segmentNames(t, fs)) != 1 {
		t.Error(err)
	}
}
