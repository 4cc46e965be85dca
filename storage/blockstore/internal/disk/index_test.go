package disk

import (
	"errors"
	"fmt"
	"runtime"
	"testing"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestIndexCacheHoldsBlocks reads an index that is smaller than its cache twice. The second pass must not miss, although
// Pebble subtracts its memtables from the cache.
func TestIndexCacheHoldsBlocks(t *testing.T) {
	const (
		cacheSize = indexMemtableMin // the memtables have their full size from the start
		flushes   = 2
		leaves    = 100
	)
	x, err := OpenIndex("", pebblevfs.NewMem(), cacheSize, true, NewPoison(zap.NewNop()))
	if err != nil {
		t.Fatal(err)
	}
	defer x.Close()
	id := func(i int) extent.LeafID {
		return extent.LeafID{Chunk: layout.ChunkID{Volume: 1, Index: uint32(i % leaves)}, Index: uint32(i / leaves)}
	}
	for f := range flushes {
		b := x.DB.NewBatch()
		for i := f * leaves; i < (f+1)*leaves; i++ {
			var l extent.Leaf
			for k := range uint32(extent.LeafBlocks) {
				l.Set(k, extent.Entry{Addr: extent.Addr(1 + i*extent.LeafBlocks + int(k)), CRC: k})
			}
			if err := b.Set(extent.AppendLeafKey(nil, 1, id(i)), l.AppendTo(nil), nil); err != nil {
				t.Fatal(err)
			}
		}
		if err := x.Write(b); err != nil {
			t.Fatal(err)
		}
	}
	misses := func() int64 {
		before := x.DB.Metrics().BlockCache.Misses
		for i := range flushes * leaves {
			if l, err := x.Leaf(1, id(i)); l == nil || err != nil {
				t.Fatalf("leaf %d: %v, %v", i, l, err)
			}
		}
		return x.DB.Metrics().BlockCache.Misses - before
	}
	if first, second := misses(), misses(); first == 0 || second != 0 {
		t.Errorf("%d lookups missed the cache %d times, and %d times when repeated", flushes*leaves, first, second)
	}
}

// TestIndexMemoryAtRest: after checkpoints of all sizes, an index holds little memory besides its cache.
func TestIndexMemoryAtRest(t *testing.T) {
	const bytesMax = 24 << 20
	heap := func() int64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := heap()
	x, err := OpenIndex(t.TempDir(), pebblevfs.Default, 32<<20, true, NewPoison(zap.NewNop()))
	if err != nil {
		t.Fatal(err)
	}
	defer x.Close()
	value := make([]byte, 1<<10)
	for _, keys := range []int{1, 1, 1, 1, 1, 1, 1, 1, 1000, 5000, 1} {
		b := x.DB.NewBatch()
		for key := range keys {
			if err := b.Set(fmt.Append(nil, key), value, nil); err != nil {
				t.Fatal(err)
			}
		}
		if err := errors.Join(x.Write(b), b.Close()); err != nil {
			t.Fatal(err)
		}
		if held := heap() - before; held > bytesMax {
			t.Errorf("after a batch of %d KiB the index holds %d MiB, want at most %d", keys, held>>20, bytesMax>>20)
		}
	}
}
