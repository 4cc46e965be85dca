package apply

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// second is the chunk of these tests.
var second = layout.ChunkID{Volume: 3, Index: 1}

// blocks returns n blocks of v.
func blocks(n int, v byte) []byte { return bytes.Repeat([]byte{v}, n*layout.BlockSize) }

// newData returns the data of a replica with three blocks of 5, of which entry 10 was the last, and its data file. No write is deferred.
func newData(t *testing.T) (*replicaData, vfs.File) {
	t.Helper()
	fs := vfstest.NewMem()
	st, err := blockstore.Open(fs, "store", blockstore.Identity{Cluster: [16]byte{1}, Chunkserver: 1},
		blockstore.Options{IndexFS: pebblevfs.NewMem(), GrowStep: 1 << 20, Capacity: 64 << 20, DeferBelow: -1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = st.Close() })
	cs, err := st.Create(7)
	if err != nil {
		t.Fatal(err)
	}
	f, err := fs.Open("store/blocks", vfs.ReadWrite)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	m := dataOf(cs)
	m.Begin(10, nil)
	if err := m.Write(second, 0, blocks(3, 5), nil); err != nil {
		t.Fatal(err)
	}
	m.End(10, 1)
	if m.Store() != cs || m.Ahead() {
		t.Fatal("new data")
	}
	return m, f
}

// mend gives block b the value v, from a peer that had applied 10, and tells whether readers were barred.
func mend(m *replicaData, b uint32, v byte, through uint64, found ...CompareResult) (barred bool, err error) {
	c := &Copy{Data: blocks(1, v), From: 10, Through: through, Found: found}
	return barred, m.RepairForEntry(second, b*layout.BlockSize, c, func() { barred = true })
}

// compare asks whether block b begins with v.
func compare(m *replicaData, b uint32, v byte) (copyset.Comparison, error) {
	return m.Compare(second, b*layout.BlockSize, blocks(1, v)[:512], blocks(1, 0)[:512])
}

// TestAhead: a block that another peer gave is newer than what is applied until the last entry that it may hold is.
func TestAhead(t *testing.T) {
	m, _ := newData(t)
	if barred, err := mend(m, 0, 5, 14); !errors.Is(err, ErrOtherVersion) || barred || m.Ahead() {
		t.Errorf("a copy with an equal checksum that no entry needs: %v, barred %v, ahead %v", err, barred, m.Ahead())
	}
	if barred, err := mend(m, 0, 9, 10); err != nil || !barred || m.Ahead() {
		t.Errorf("a copy with the same entries: %v, barred %v, ahead %v", err, barred, m.Ahead())
	}
	for b, through := range []uint64{14, 12} {
		if barred, err := mend(m, uint32(b), 8, through); err != nil || !barred || !m.Ahead() {
			t.Errorf("a copy with more entries: %v, barred %v, ahead %v", err, barred, m.Ahead())
		}
	}
	bars := func() { t.Error("a copy that is refused bars readers") }
	if err := m.RepairForEntry(second, 2*layout.BlockSize, &Copy{Data: blocks(1, 9), From: 9, Through: 14}, bars); !errors.Is(err, ErrOldCopy) {
		t.Errorf("a copy that lacks an entry: %v", err)
	}
	if err := m.RepairForEntry(second, 2*layout.BlockSize, &Copy{Data: blocks(1, 9)}, bars); !errors.Is(err, ErrOldCopy) {
		t.Errorf("a copy of nobody knows when: %v", err)
	}
	for index := uint64(11); index <= 15; index++ {
		m.Begin(index, nil)
		for b, through := range []uint64{14, 12} {
			got, err := compare(m, uint32(b), 8)
			var at *blockstore.ChecksumError
			if index <= through && (!errors.Is(err, ErrAhead) || !errors.As(err, &at) || at.Block != uint32(b) || at.Chunk != second) {
				t.Errorf("entry %d compares block %d: %v", index, b, err)
			}
			if index > through && (err != nil || got.Differs != -1) {
				t.Errorf("entry %d compares block %d: %+v, %v", index, b, got, err)
			}
		}
		if err := m.Write(second, 8*layout.BlockSize, blocks(1, 1), nil); err != nil {
			t.Errorf("entry %d writes another block: %v", index, err)
		}
		m.End(index, 1)
		if m.Ahead() != (index < 14) {
			t.Errorf("after entry %d: ahead %v", index, m.Ahead())
		}
		if at, _ := m.cs.Applied(); at != index {
			t.Errorf("the store is at %d after entry %d", at, index)
		}
	}
}

// TestFound: what a compare and write of a block that is ahead would have found comes from a peer that has done it.
func TestFound(t *testing.T) {
	there, _ := newData(t)
	there.Begin(11, nil)
	if _, err := compare(there, 0, 5); err != nil {
		t.Fatal(err)
	}
	if err := there.Write(second, 0, blocks(1, 6), nil); err != nil {
		t.Fatal(err)
	}
	there.End(11, 1)
	c, err := there.Copy(second, 0, layout.BlockSize, 10, 0)
	if want := []CompareResult{{11, copyset.Comparison{Differs: -1}}}; err != nil || c.From != 10 || c.Through != 11 || !slices.Equal(c.Found, want) {
		t.Fatalf("%+v, %v", c, err)
	}
	if c, err := there.Copy(second, 0, layout.BlockSize, 11, 0); err != nil || c.Through != 11 || c.Found != nil {
		t.Errorf("for one that has done it too: %+v, %v", c, err)
	}
	here, _ := newData(t)
	if _, err := mend(here, 0, 6, 11); err != nil {
		t.Fatal(err)
	}
	here.Begin(11, nil)
	if _, err := compare(here, 0, 5); !errors.Is(err, ErrAhead) {
		t.Errorf("nobody has told: %v", err)
	}
	if _, err := mend(here, 0, 6, 11); !errors.Is(err, ErrAhead) {
		t.Errorf("a copy that does not tell: %v", err)
	}
	if err := here.RepairForEntry(second, 0, &c, func() {}); err != nil {
		t.Fatal(err)
	}
	if got, err := compare(here, 0, 5); err != nil || got.Differs != -1 {
		t.Errorf("%+v, %v", got, err)
	}
}

// TestAheadAndDamaged: a block that is ahead is damaged again. Any newer copy will do.
func TestAheadAndDamaged(t *testing.T) {
	m, f := newData(t)
	if _, err := mend(m, 0, 9, 14); err != nil {
		t.Fatal(err)
	}
	size, err := f.Size()
	if err != nil {
		t.Fatal(err)
	}
	for off := int64(0); off < size; off += layout.BlockSize {
		buf := make([]byte, layout.BlockSize)
		if _, err := f.ReadAt(buf, off); err != nil {
			t.Fatal(err)
		}
		if bytes.Equal(buf, blocks(1, 9)) {
			if _, err := f.WriteAt([]byte{1}, off); err != nil {
				t.Fatal(err)
			}
		}
	}
	if _, err := m.read(second, 0, layout.BlockSize); !errors.As(err, new(*blockstore.ChecksumError)) {
		t.Fatalf("the block is not damaged: %v", err)
	}
	if _, err := mend(m, 0, 9, 15); err != nil {
		t.Error(err)
	}
	if have, err := m.read(second, 0, layout.BlockSize); err != nil || have[0] != 9 {
		t.Errorf("%d, %v", have[0], err)
	}
}

// TestRemembered: what compare and writes found is not kept for ever.
func TestRemembered(t *testing.T) {
	m, _ := newData(t)
	for index := uint64(11); index < 11+2*foundMax; index++ {
		m.Begin(index, nil)
		if _, err := compare(m, 0, 5); err != nil {
			t.Fatal(err)
		}
		m.End(index, 1)
	}
	if len(m.found) != foundMax || m.found[foundMax-1].Index != 10+2*foundMax {
		t.Errorf("%d are remembered, the last is %d", len(m.found), m.found[len(m.found)-1].Index)
	}
}
