package blockstore

import (
	"errors"
	"runtime"
	"testing"
	"time"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// restart opens what a crash would leave of the disk now, and checks whether Open waited for all leaves to be read.
func (d *testDisk) restart(t *testing.T, wantScan bool) (*testDisk, *Store) {
	t.Helper()
	core, logs := observer.New(zap.InfoLevel)
	after := &testDisk{opts: d.opts, fs: d.fs.Crash(nil), index: d.index.CrashClone(pebblevfs.CrashCloneCfg{})}
	after.opts.Logger = zap.New(core)
	s := after.open(t)
	if scanned := logs.FilterMessage("reading all extent maps").Len() > 0; scanned != wantScan {
		t.Fatalf("Open read all leaves: %v, want %v; log: %v", scanned, wantScan, logs.All())
	}
	return after, s
}

func mustCopyset(t *testing.T, s *Store, id layout.CopysetID) *Copyset {
	t.Helper()
	c, err := s.Copyset(id)
	check(t, err)
	return c
}

// freeDeleted frees all deleted content, and checks that used bytes and the header are left.
func freeDeleted(t *testing.T, s *Store, used int64) {
	t.Helper()
	u := s.Usage()
	for end := time.Now().Add(time.Minute); u.Trash && time.Now().Before(end); u = s.Usage() {
		runtime.Gosched()
	}
	if u.Trash || u.Used != layout.BlockSize+used || u.PendingFree != 0 {
		t.Fatalf("%+v, want %d bytes used", u, used)
	}
}

// TestRestartFromSummary: after each way of allocating and freeing blocks, Open reads no leaves and finds exactly the
// blocks in use.
func TestRestartFromSummary(t *testing.T) {
	const volume = deletedChunks << 20
	d := newDisk(t)
	s := d.open(t)
	expect := func(used int64) {
		t.Helper()
		freeDeleted(t, s, used)
		s.SaveFreed()
		_, after := d.restart(t, false)
		freeDeleted(t, after, used)
	}
	c := create(t, s, 1)
	fillVolume(t, s, c, 1)
	fillVolume(t, s, c, 2)
	mustCommit(t, s, c.Freeze(nil))
	expect(2 * volume)

	check(t, c.DeleteVolume(2))
	mustCommit(t, s, c.Freeze(nil))
	expect(volume)

	im, err := c.Image(nil)
	check(t, err)
	mustWrite(t, c, layout.ChunkID{Volume: 1}, 0, pattern(5, 64<<10)) // no checkpoint sees what this frees
	in, err := s.NewInstaller(1)
	check(t, err)
	for frame, err := im.Next(nil); err == nil; frame, err = im.Next(frame) {
		_, err := in.Write(frame)
		check(t, err)
	}
	im.Close()
	_, err = in.Finish()
	check(t, err)
	expect(volume)

	check(t, s.Remove(1))
	expect(0)
}

// TestRestartAfterOtherRelease changes the index as a release without summaries does. The counts stay the same, so only
// the marker shows that the summary is stale.
func TestRestartAfterOtherRelease(t *testing.T) {
	d := newDisk(t)
	s := d.open(t)
	c := create(t, s, 1)
	data := pattern(1, layout.BlockSize)
	mustWrite(t, c, chunk0, 0, data)
	mustCommit(t, s, c.Freeze(nil))
	id := extent.LeafID{Chunk: chunk0}
	old, err := s.index.Leaf(1, id)
	check(t, err)
	moved := extent.NewLeaf(0, 0)
	moved.Set(0, extent.Entry{Addr: old.Addr[0] + 1, CRC: old.CRC[0]})
	check(t, errors.Join(s.file.Write(moved.Addr[0], data), s.file.Sync()))
	b := s.index.DB.NewBatch()
	check(t, s.index.EachIncarnation(extent.KeyVolume, func(orphan uint64) error { return disk.DeleteIncarnation(b, orphan) }))
	check(t, b.Set(extent.AppendLeafKey(nil, 1, id), moved.AppendTo(nil), nil))
	check(t, s.index.Write(b))

	d, _ = d.restart(t, true)
	_, s = d.restart(t, false)
	c = mustCopyset(t, s, 1)
	mustWrite(t, c, chunk0, 1<<20, pattern(2, 1<<20)) // takes all free blocks
	mustRead(t, c, chunk0, 0, data)
}

// TestRestartWhileSweeping: a large store serves while it searches for the blocks of deleted content. It frees exactly
// those, except while the raft log holds one, and also if it crashes again.
func TestRestartWhileSweeping(t *testing.T) {
	const volume = deletedChunks << 20
	d := newDisk(t)
	s := d.open(t)
	s.bin.Leaves = 5
	c := create(t, s, 1)
	payload := pattern(3, 1<<20)
	fillVolume(t, s, c, 1)
	fillVolume(t, s, c, 2)
	logged, err := s.StoreBlocks(payload)
	check(t, err)
	check(t, c.Adopt(layout.ChunkID{Volume: 2, Index: 99}, 0, payload, nil, logged))
	mustCommit(t, s, c.Freeze(nil))
	check(t, c.DeleteVolume(2))
	mustCommit(t, s, c.Freeze(nil))
	d.restart(t, true) // a small store waits

	d.opts.searchAbove = 1
	d, _ = d.restart(t, false)
	d, s = d.restart(t, false)
	if u := s.Space(); u.Reclaimable != volume+1<<20 {
		t.Fatalf("the deleted volume is not pending: %+v", u)
	}
	check(t, s.HoldBlocks(logged))
	c = mustCopyset(t, s, 1)
	for round := 0; round < 2 || s.Usage().Trash && round < 1000; round++ {
		fillVolume(t, s, c, 1)
	}
	mustCommit(t, s, c.Freeze(nil))
	got := make([]byte, len(payload))
	if err := s.LoadBlocks(logged, got); err != nil || string(got) != string(payload) {
		t.Errorf("the blocks of the raft log were reused: %v", err)
	}
	s.ReleaseBlocks(logged)
	freeDeleted(t, s, volume)
	s.SaveFreed()
	d.opts.searchAbove = 0
	_, s = d.restart(t, false)
	freeDeleted(t, s, volume)
	mustRead(t, mustCopyset(t, s, 1), layout.ChunkID{Volume: 1, Index: 7}, 0, pattern(7, 1<<20))
}

// TestScanFindsBlocksInUseTwice: copysets are scanned concurrently, and still cannot share a block.
func TestScanFindsBlocksInUseTwice(t *testing.T) {
	d := newDisk(t)
	s := d.open(t)
	c, other := create(t, s, 1), create(t, s, 2)
	mustWrite(t, c, chunk0, 0, pattern(1, layout.BlockSize))
	mustCommit(t, s, c.Freeze(nil))
	id := extent.LeafID{Chunk: chunk0}
	l, err := s.index.Leaf(c.content.Incarnation(), id)
	check(t, err)
	b := s.index.DB.NewBatch()
	check(t, b.Set(extent.AppendLeafKey(nil, other.content.Incarnation(), id), l.AppendTo(nil), nil))
	check(t, errors.Join(disk.DeleteIncarnation(b, 0), s.index.Write(b), s.Close()))
	if _, err := d.tryOpen(d.fs); !errors.As(err, new(*CorruptError)) {
		t.Errorf("Open: %v", err)
	}
}
