package blockstore

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// countDeltas returns the number of deltas in the tables of the index.
func countDeltas(t testing.TB, s *Store) (n uint64) {
	t.Helper()
	levels, err := s.index.DB.SSTables(pebble.WithProperties())
	check(t, err)
	for _, tables := range levels {
		for _, table := range tables {
			n += table.Properties.NumMergeOperands
		}
	}
	return n
}

// commitPatiently repeats a checkpoint until the index has noticed that there is space.
func commitPatiently(s *Store, fs []*Frozen) error {
	err := s.Commit(fs)
	for end := time.Now().Add(time.Minute); errors.Is(err, ErrNoSpace) && time.Now().Before(end); {
		err = s.Commit(fs)
	}
	return err
}

// overwriter writes single blocks of chunk0, and remembers its content.
type overwriter struct {
	t    *testing.T
	rng  *rand.Rand
	want []byte
}

// newOverwriter fills some leaves of chunk0.
func newOverwriter(t *testing.T, c *Copyset, leaves int) *overwriter {
	t.Helper()
	w := &overwriter{t, newRNG(1), pattern(1, leaves*extent.LeafBlocks*layout.BlockSize)}
	const step = extent.LeafBlocks * layout.BlockSize
	for off := 0; off < len(w.want); off += step {
		mustWrite(t, c, chunk0, uint32(off), w.want[off:off+step])
	}
	return w
}

// write changes one block of each leaf.
func (w *overwriter) write(c *Copyset) {
	w.t.Helper()
	for first := 0; first < len(w.want)/layout.BlockSize; first += extent.LeafBlocks {
		off := (first + w.rng.IntN(extent.LeafBlocks)) * layout.BlockSize
		p := pattern(w.rng.Uint64(), layout.BlockSize)
		mustWrite(w.t, c, chunk0, uint32(off), p)
		copy(w.want[off:], p)
	}
}

// verify opens the store on d and compares its content.
func (w *overwriter) verify(d *testDisk) *Copyset {
	w.t.Helper()
	c, err := d.open(w.t).Copyset(1)
	check(w.t, err)
	mustRead(w.t, c, chunk0, 0, w.want)
	return c
}

// A checkpoint writes only a few bytes of index for each changed block.
func TestDeltasAreSmall(t *testing.T) {
	const leaves = 64
	d := newDisk(t)
	s := d.open(t)
	c := create(t, s, 1)
	w := newOverwriter(t, c, leaves)
	mustCommit(t, s, c.Freeze(nil))

	before, _ := indexWrites(s)
	w.write(c)
	mustCommit(t, s, c.Freeze(nil))
	after, _ := indexWrites(s)
	if n := (after - before) / leaves; n < 1 || n > 80 { // a whole leaf has more than 256
		t.Errorf("%d bytes of index per write", n)
	}
	check(t, s.Close())
	w.verify(d)
}

// TestCheckpointRepeatedInPart: two checkpoints reach the index but find no space, and then only the older one is
// repeated. The index must not go back to it in part.
func TestCheckpointRepeatedInPart(t *testing.T) {
	d := newDisk(t)
	var full atomic.Bool
	opts := d.opts
	opts.IndexFS = errorfs.Wrap(d.index, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if full.Load() && op.Kind == errorfs.OpCreate && strings.HasSuffix(op.Path, ".sst") {
			return syscall.ENOSPC
		}
		return nil
	}))
	s, err := Open(d.fs, testDir, testID, opts)
	check(t, err)
	c := create(t, s, 1)
	w := newOverwriter(t, c, 2)
	mustCommit(t, s, c.Freeze(nil))
	w.write(c)
	older := c.Freeze([]byte("older"))
	w.write(c)
	full.Store(true)
	if err := s.Commit([]*Frozen{c.Freeze([]byte("newer"))}); !errors.Is(err, ErrNoSpace) {
		t.Fatalf("a checkpoint without space: %v", err)
	}
	full.Store(false)
	check(t, commitPatiently(s, []*Frozen{older}))
	check(t, s.Close())
	if state := w.verify(d).State(); string(state) != "newer" {
		t.Errorf("the content is the newer one, but the state is %q", state)
	}
}

// TestDeltasUnderCompaction folds deltas at every depth of the index while a snapshot of it is open, as for the blocks
// of a deleted volume. Both the snapshot and the index must keep their leaves.
func TestDeltasUnderCompaction(t *testing.T) {
	d := newDisk(t)
	s := d.open(t)
	c := create(t, s, 1)
	w := newOverwriter(t, c, 4)
	checkpoints := func(n int) {
		for range n {
			w.write(c)
			mustCommit(t, s, c.Freeze(nil))
		}
	}
	compact := func() { check(t, s.index.DB.Compact(t.Context(), []byte{0}, []byte{0xff}, false)) }
	key := extent.AppendLeafKey(nil, c.content.Incarnation(), extent.LeafID{Chunk: chunk0})
	checkpoints(3)
	want, err := s.index.Value(key)
	check(t, err)
	snap, err := s.index.Snapshot()
	check(t, err)
	checkpoints(20)
	compact()
	if n := countDeltas(t, s); n != 4 {
		t.Errorf("%d deltas above the snapshot, want one per leaf", n)
	}
	got, closer, err := snap.Get(key)
	check(t, err)
	if !bytes.Equal(got, want) {
		t.Error("the leaf in the snapshot has changed")
	}
	check(t, errors.Join(closer.Close(), snap.Close()))
	checkpoints(1)
	compact()
	if n := countDeltas(t, s); n != 0 {
		t.Errorf("%d deltas are left after a full compaction", n)
	}
	check(t, s.Close())
	w.verify(d)
}
