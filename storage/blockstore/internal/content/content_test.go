package content

import (
	"errors"
	"slices"
	"testing"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/summary"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

var chunk0 = layout.ChunkID{Volume: 1}

// open returns an empty content on an empty data file and an empty index.
func open(t *testing.T) *Content {
	t.Helper()
	f := disk.NewFile(vfstest.NewMem(), "/", 0, 0, 1<<20, 1)
	if err := errors.Join(f.Format([16]byte{1}), f.Open([16]byte{1})); err != nil {
		t.Fatal(err)
	}
	x, err := disk.OpenIndex("/", pebblevfs.NewMem(), 1<<20, true, disk.NewPoison(zap.NewNop()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(x.Close(), f.Close()); err != nil {
			t.Error(err)
		}
	})
	cache := NewCache(0, func() []*Content { return nil })
	return New(Parts{File: f, Index: x, Freed: &FreeQueue{}, Bin: &TrashBin{}, Cache: cache}, 7, extent.Record{Incarnation: 1}, cache.NewMap())
}

// change moves the first n blocks of chunk0 to new places, and returns them.
func change(t *testing.T, c *Content, n uint32) []extent.Entry {
	t.Helper()
	runs, err := c.File.Allocate(n, nil)
	if err != nil {
		t.Fatal(err)
	}
	var ents []extent.Entry
	for _, r := range runs {
		for k := range r.N {
			ents = append(ents, extent.Entry{Addr: r.Start + extent.Addr(k), CRC: uint32(r.Start)})
		}
	}
	if err := c.Remap(chunk0, 0, n, ents, false); err != nil {
		t.Fatal(err)
	}
	return ents
}

// settle makes all changes durable, and takes the leaves out of memory.
func settle(t *testing.T, c *Content) {
	t.Helper()
	f := c.Freeze(nil)
	b := c.Index.DB.NewBatch()
	defer b.Close() //nolint:errcheck // Close cannot fail here
	if err := errors.Join(f.AddTo(b, new(summary.Journal)), c.Index.Write(b)); err != nil {
		t.Fatal(err)
	}
	f.Done()
	for range 2 { // the first finds leaves that were used
		for at := 0; at >= 0; {
			at = c.evict(at)
		}
	}
}

func expect(t *testing.T, c *Content, lookup func(layout.ChunkID, uint32, []extent.Entry) (int, error), want []extent.Entry) {
	t.Helper()
	got := make([]extent.Entry, len(want))
	slot, err := lookup(chunk0, 0, got)
	if err != nil || !slices.Equal(got, want) {
		t.Fatalf("got %v, want %v: %v", got, want, err)
	}
	c.Unpin(slot)
}

// TestStaleLeaf: a leaf that a reader got from the index is not used when the chunk was changed meanwhile, even when the
// changed leaf has left the memory again.
func TestStaleLeaf(t *testing.T) {
	c := open(t)
	change(t, c, 1)
	settle(t, c)
	ch := c.mu.Chunks[chunk0]
	changes := ch.Changes
	stale, err := c.Index.Leaf(1, extent.LeafID{Chunk: chunk0})
	if err != nil {
		t.Fatal(err)
	}
	want := change(t, c, 1)
	settle(t, c)
	if ch.Leaf(0) != nil {
		t.Fatal("the leaf is still in memory")
	}
	c.insert(ch, changes, 0, stale)
	expect(t, c, c.Lookup, want)
}

// TestLookupSlow: a reader whose leaves are not in memory can load them under the lock.
func TestLookupSlow(t *testing.T) {
	c := open(t)
	want := change(t, c, 256)
	settle(t, c)
	expect(t, c, c.lookupSlow, want)
}

// TestOldView: the entries that a view of a version has found do not count after leaves of versions have got other names.
func TestOldView(t *testing.T) {
	c := open(t)
	change(t, c, 16)
	outdates := func(event string, f func() error) {
		t.Helper()
		before := c.mu.Reshaped
		if err := f(); err != nil || c.mu.Reshaped == before {
			t.Errorf("%s leaves views as they are: %v", event, err)
		}
	}
	outdates("a version", func() error { return c.TakeVersion(1, 5) })
	outdates("a drop", func() error { return c.DropVersion(1, 5) })
	outdates("a sweep", func() error { return c.SweepVersions(1, 1) })
	old, err := c.Trash(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer old.Close()
	outdates("an image", func() error {
		m := c.Cache.NewMap()
		c.Replace(extent.Record{Incarnation: 2}, &m, Leftover{All: old})
		return nil
	})
}
