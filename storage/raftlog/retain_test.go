package raftlog

import (
	"testing"

	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// TestRetain: compaction leaves retained entries alone, and their segments are deleted in small steps afterwards.
func TestRetain(t *testing.T) {
	const last = 800
	mem := vfstest.NewMem()
	l := mustOpen(t, mem, testOptions())
	for i := uint64(1); i <= last; i++ {
		mustAppend(t, l, Update{Copyset: 1, Entries: run(i, i, 1, 10)}, Update{Copyset: 2, Entries: run(i, i, 1, 1000), TruncateTo: i - 1})
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	l = mustOpen(t, mem, testOptions())
	defer l.Close()
	g, _ := l.Group(1)
	g.Retain(true)
	if c, err := l.CompactPinned(); err != nil || c.Freed != 0 || c.Moved != 0 || c.Pinning != nil {
		t.Fatalf("compaction of a retained log: %+v, %v", c, err)
	}
	if g.BytesAfter(0) != last*10 || g.BytesAfter(last-3) != 30 || g.BytesAfter(last) != 0 || g.Span() != int64(l.Length())*MinSegmentSize {
		t.Errorf("%d bytes, %d in the last three entries, a span of %d in %d segments", g.BytesAfter(0), g.BytesAfter(last-3), g.Span(), l.Length())
	}

	long := l.Bytes()
	g.Retain(false)
	mustAppend(t, l, Update{Copyset: 1, TruncateTo: last - 1})
	compactAll(t, l)
	if g.BytesAfter(0) != 10 || l.Length() > 2 || l.Bytes() < long/2 {
		t.Errorf("%d bytes are left in %d segments, and %d of %d in all files", g.BytesAfter(0), l.Length(), l.Bytes(), long)
	}
	for more := true; more; {
		var err error
		if more, err = l.DropSurplus(); err != nil {
			t.Fatal(err)
		}
	}
	if spares := l.detailedUsage().Spares; spares != sparesKept*l.opts.Spares {
		t.Errorf("%d spares", spares)
	}
}

// TestReadAndCached: Cached stops at an entry that is only on the disk, and Read shares nothing with the cache.
func TestReadAndCached(t *testing.T) {
	l := mustOpen(t, vfstest.NewMem(), Options{Identity: [16]byte{1}, SegmentSize: MinSegmentSize})
	defer l.Close()
	entries := run(1, 10, 1, 100)
	mustAppend(t, l, Update{Copyset: 1, Entries: entries})
	g, _ := l.Group(1)
	g.Evict(5, 6)
	if a, b, c := len(g.Cached(1, 11, 1<<20)), len(g.Cached(5, 11, 1<<20)), len(g.Cached(6, 11, 250)); a != 4 || b != 0 || c != 2 {
		t.Errorf("%d, %d and %d entries are cached", a, b, c)
	}
	read, err := g.Read(1, 11, 1<<20)
	if err != nil || len(read) != 10 || &read[0].Data[0] == &entries[0].Data[0] {
		t.Errorf("read %d entries: %v", len(read), err)
	}
}
