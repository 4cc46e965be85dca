package blockstore

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestIndexBounded overwrites a volume at random for long, with a checkpoint after each stretch of it: the index does not go on
// growing, and what is gathered leaves it small.
func TestIndexBounded(t *testing.T) {
	const (
		blocks = 8192
		writes = 256 // of a checkpoint: most leaves change
		// A scattered block takes about 10 bytes, twice during a compaction. Each checkpoint adds about 1 until it is
		// compacted. Gathered a block takes its checksum and a part of its leaf.
		scatteredMax, gatheredMax = 48, 6 // bytes per block
	)
	s := newDisk(t).open(t)
	c := create(t, s, 1)
	p := pattern(1, 1<<20)
	place := func(b int) (layout.ChunkID, uint32) {
		at := uint64(b) * layout.BlockSize
		return layout.ChunkID{Volume: 1, Index: uint32(at / layout.DefaultChunkSize)}, uint32(at % layout.DefaultChunkSize)
	}
	for b := 0; b < blocks; b += stretchBlocks {
		ch, off := place(b)
		mustWrite(t, c, ch, off, p)
	}
	mustCommit(t, s, c.Freeze(nil))
	rng := rand.New(rand.NewPCG(1, 4))
	var most int64
	for range scaled(240, 60) { // checkpoints
		for range writes {
			ch, off := place(rng.IntN(blocks))
			mustWrite(t, c, ch, off, p[:layout.BlockSize])
		}
		mustCommit(t, s, c.Freeze(nil))
		most = max(most, s.Space().Index)
	}
	if most > scatteredMax*blocks {
		t.Errorf("the index took up to %d bytes, %d per block", most, most/blocks)
	}
	for _, ch := range c.Chunks() {
		gatherAll(t, c, ch)
	}
	mustCommit(t, s, c.Freeze(nil))
	if err := s.index.DB.Compact(t.Context(), []byte{0}, []byte{0xff}, false); err != nil {
		t.Fatal(err)
	}
	// The manifest is left out: it grows with the number of checkpoints until Pebble replaces it, whatever the index holds.
	tableBytes := func() int64 {
		tables := s.index.DB.Metrics().Table.Local
		return int64(tables.LiveSize + tables.ObsoleteSize + tables.ZombieSize)
	}
	n := tableBytes()
	for end := time.Now().Add(time.Minute); n > gatheredMax*blocks && time.Now().Before(end); n = tableBytes() {
		time.Sleep(time.Millisecond) // files that are not needed any more are removed in the background
	}
	if n > gatheredMax*blocks {
		t.Errorf("after it was gathered and merged the index takes %d bytes, %d per block", n, n/blocks)
	}
	t.Logf("at most %d bytes per block, %d in the end", most/blocks, n/blocks)
}
