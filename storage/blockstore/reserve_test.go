package blockstore

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"testing"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestOnceFull: a deletion leaves only short free runs, and the index then takes the reserve. All free blocks are deallocated,
// but none that a snapshot or the log has, or that the last checkpoint needs after a crash.
func TestOnceFull(t *testing.T) {
	const piece, size = 8 << 10, 2 << 20
	d := newDisk(t)
	d.opts.Reserve = 16 << 20
	s := d.open(t)
	c := create(t, s, 1)
	first := pattern(1, size)
	other := layout.ChunkID{Volume: chunk0.Volume + 1}
	for at := uint32(0); at < size; at += piece {
		mustWrite(t, c, chunk0, at, first[at:at+piece])
		mustWrite(t, c, other, at, first[:piece])
	}
	mustCommit(t, s, c.Freeze(nil))

	if err := errors.Join(c.DeleteVolume(other.Volume), c.History().Take(chunk0.Volume, 1)); err != nil {
		t.Fatal(err)
	}
	durable := bytes.Clone(first)
	copy(durable, pattern(2, 8*piece))
	mustWrite(t, c, chunk0, 0, durable[:8*piece])
	mustCommit(t, s, c.Freeze(nil))
	s.Usage() // frees the deleted volume

	// The next checkpoint would free the blocks of the second write.
	latest := bytes.Clone(durable)
	copy(latest, pattern(3, 8*piece))
	mustWrite(t, c, chunk0, 0, latest[:8*piece])
	c.Freeze(nil)
	entry := pattern(4, 8*piece)
	logged, err := s.StoreBlocks(entry)
	if err = errors.Join(err, s.SyncBlocks()); err != nil {
		t.Fatal(err)
	}

	space, _ := d.fs.Space("/")
	d.fs.SetCapacity(space.Total - space.Free)
	before := s.Usage()
	s.RestoreReserve()
	space, _ = d.fs.Space("/")
	if before.Free < size || space.Free != before.Free || s.Usage().Free != before.Free {
		t.Fatalf("%d bytes were free; the file system now has %d, and the store reports %d", before.Free, space.Free, s.Usage().Free)
	}

	verify := func(s *Store, current []byte) {
		t.Helper()
		c, err := s.Copyset(1)
		if err != nil {
			t.Fatal(err)
		}
		mustRead(t, c, chunk0, 0, current)
		got := make([]byte, size)
		if _, err := c.History().Read(1, chunk0, 0, got, nil); err != nil || !bytes.Equal(got, first) {
			t.Errorf("the snapshot has changed: %v", err)
		}
		got = got[:len(entry)]
		if err := s.LoadBlocks(logged, got); err != nil || !bytes.Equal(got, entry) {
			t.Errorf("the log entry has changed: %v", err)
		}
	}
	verify(s, latest)
	for seed := range uint64(3) {
		crashed := &testDisk{fs: d.fs.Crash(rand.New(rand.NewPCG(seed, 1))), index: d.index.CrashClone(pebblevfs.CrashCloneCfg{}), opts: d.opts}
		crashed.fs.SetCapacity(space.Total)
		again := crashed.open(t)
		if err := again.HoldBlocks(logged); err != nil {
			t.Fatal(err)
		}
		again.RestoreReserve()
		verify(again, durable)
	}
}
