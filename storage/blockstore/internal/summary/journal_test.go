package summary

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/allocator"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const pageBlocks = 64 * pageWords

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newIndex returns an index with an empty summary.
func newIndex(t *testing.T, size extent.Addr) (x *disk.Index, j *Journal) {
	t.Helper()
	x, err := disk.OpenIndex("store", pebblevfs.NewMem(), 1<<20, true, disk.NewPoison(zap.NewNop()))
	must(t, err)
	t.Cleanup(func() { must(t, x.Close()) })
	apply(t, x, func(b *pebble.Batch) (err error) {
		j, err = Replace(b, allocator.NewBitmap(size))
		return err
	})
	return x, j
}

// apply applies a batch, and returns its length.
func apply(t *testing.T, x *disk.Index, fill func(*pebble.Batch) error) int {
	t.Helper()
	b := x.DB.NewBatch()
	must(t, fill(b))
	n := b.Len()
	must(t, errors.Join(x.Commit(b), b.Close()))
	return n
}

func journalBytes(t *testing.T, x *disk.Index) (n int) {
	t.Helper()
	it, err := x.DB.NewIter(&pebble.IterOptions{LowerBound: []byte{keyEntry}})
	must(t, err)
	for ok := it.First(); ok; ok = it.Next() {
		n += len(it.Value())
	}
	must(t, it.Close())
	return n
}

// TestJournal: after every batch the index has the exact bitmap, while the file grows and however often the store is
// reopened, and the journal stays bounded.
func TestJournal(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	size := extent.Addr(3*pageBlocks + 77)
	x, j := newIndex(t, size)
	want := allocator.NewBitmap(7 * pageBlocks)
	for step := range 300 {
		if step%50 == 49 {
			size += pageBlocks / 2
		}
		changes := 1 + rng.IntN(300)
		if step%97 == 96 {
			changes = 10000 // more than the pages
		}
		for range changes {
			r := extent.Run{Start: 1 + extent.Addr(rng.Uint64N(uint64(size)-200)), N: max(1, uint32(rng.IntN(2)*rng.IntN(200)))}
			used := rng.IntN(2) == 0
			want.Put([]extent.Run{r}, used)
			if used {
				j.Use([]extent.Run{r})
			} else {
				j.Free([]extent.Run{r})
			}
		}
		apply(t, x, j.AddTo)
		s, err := Read(x, size, nil)
		must(t, err)
		if !slices.Equal(s.Used, want[:len(s.Used)]) || j.Changed() {
			t.Fatalf("step %d: the bitmap differs, or changes are left", step)
		}
		if n := journalBytes(t, x); n > 8*len(s.Used)*3/2 {
			t.Fatalf("step %d: the journal has %d bytes, the bitmap %d", step, n, 8*len(s.Used))
		}
		if rng.IntN(2) == 0 {
			j = s.Journal
		}
	}
}

// TestJournalCost: a random overwrite adds a few bytes to the index, although a checkpoint changes nearly every page.
func TestJournalCost(t *testing.T) {
	const size, writes, bytesMax = 1 << 28, 16384, 12 // 1 TiB
	x, j := newIndex(t, size)
	rng := rand.New(rand.NewPCG(3, 4))
	var freed []extent.Run
	for range writes {
		freed = append(freed, extent.Run{Start: 1 + extent.Addr(rng.Uint64N(size-1)), N: 1})
	}
	j.Use([]extent.Run{{Start: 1, N: 64 * pageBlocks}})
	j.Free(freed)
	if n := apply(t, x, j.AddTo); n > writes*bytesMax {
		t.Errorf("%d bytes for each write", n/writes)
	}
}

// TestInvalid: a summary that contradicts itself or the file is not used.
func TestInvalid(t *testing.T) {
	const size = 2*pageBlocks - 10
	entry := func(n uint64) []byte { return appendNumberKey(nil, keyEntry, n) }
	for name, damage := range map[string]func(*pebble.Batch, *Journal) error{
		"header in use": func(b *pebble.Batch, j *Journal) error { j.Use([]extent.Run{{N: 1}}); return j.AddTo(b) },
		"at the end":    func(b *pebble.Batch, j *Journal) error { j.Use([]extent.Run{{Start: size, N: 1}}); return j.AddTo(b) },
		"beyond the file": func(b *pebble.Batch, j *Journal) error {
			j.Use([]extent.Run{{Start: 9 * size, N: 1}})
			return j.AddTo(b)
		},
		"no journal":  func(b *pebble.Batch, _ *Journal) error { return b.Delete(entry(0), nil) },
		"gap":         func(b *pebble.Batch, _ *Journal) error { return b.Set(entry(2), make([]byte, entryHeader), nil) },
		"short entry": func(b *pebble.Batch, _ *Journal) error { return b.Set(entry(1), []byte{0}, nil) },
		"torn change": func(b *pebble.Batch, _ *Journal) error {
			return b.Set(entry(1), append(make([]byte, entryHeader), 0x80), nil)
		},
		"too few blocks": func(b *pebble.Batch, _ *Journal) error {
			return AddMap(b, 1, extentmap.Summary{Counts: map[layout.VolumeID]extentmap.Counts{1: {Usage: 1}}})
		},
	} {
		x, j := newIndex(t, size)
		apply(t, x, func(b *pebble.Batch) error { return damage(b, j) })
		if _, err := Read(x, size, []uint64{1}); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
