package blockstore

import (
	"bytes"
	"errors"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

func mustStore(t *testing.T, s *Store, data []byte) []Blocks {
	t.Helper()
	runs, err := s.StoreBlocks(data)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.SyncBlocks(); err != nil {
		t.Fatal(err)
	}
	return runs
}

// TestAdoptWritesOnce: the data of a log entry becomes content without another write, and its blocks are free when
// neither the log nor the content has them, whichever lets go first.
func TestAdoptWritesOnce(t *testing.T) {
	for _, logFirst := range []bool{true, false} {
		s, writes, _ := written(t, newDisk(t))
		c := create(t, s, 1)
		want := pattern(1, 128<<10)
		runs := mustStore(t, s, want)
		if u := s.Usage(); u.PendingFree != int64(len(want)) || u.Used != layout.BlockSize {
			t.Fatalf("usage %+v", u)
		}
		n := writes.Load()
		if err := c.Adopt(chunk0, 4096, want, blockCRCs(want), runs); err != nil {
			t.Fatal(err)
		}
		mustRead(t, c, chunk0, 4096, want)
		mustCommit(t, s, c.Freeze(nil))
		if writes.Load() != n {
			t.Fatalf("%d more writes", writes.Load()-n)
		}
		if u := s.Usage(); u.PendingFree != 0 || u.Used != int64(len(want))+layout.BlockSize {
			t.Fatalf("usage %+v", u)
		}
		drop := func() { s.ReleaseBlocks(runs) }
		overwrite := func() {
			mustWrite(t, c, chunk0, 4096, pattern(2, 128<<10))
			mustCommit(t, s, c.Freeze(nil))
		}
		if logFirst {
			drop()
			overwrite()
		} else {
			overwrite()
			if u := s.Usage(); u.PendingFree != int64(len(want)) {
				t.Fatalf("usage %+v: the log holds the blocks", u)
			}
			drop()
		}
		if u := s.Usage(); u.PendingFree != 0 || u.Used != int64(len(want))+layout.BlockSize {
			t.Fatalf("usage %+v", u)
		}
		mustRead(t, c, chunk0, 4096, pattern(2, 128<<10))
	}
}

// TestAdoptPartialBlocks: only the partial blocks are written again, whether they are deferred or not. The log's padded block is
// free once the log lets go.
func TestAdoptPartialBlocks(t *testing.T) {
	const size = 160 << 10
	for _, deferBelow := range []int{0, 64 << 10} {
		for _, x := range []struct{ off, n, edges int }{{4608, 128 << 10, 2}, {4096, 128<<10 + 512, 1}, {7680, 128<<10 + 512, 1}} {
			d := newDisk(t)
			d.opts.DeferBelow = deferBelow
			s, writes, _ := written(t, d)
			c := create(t, s, 1)
			want, data := pattern(1, size), pattern(2, x.n)
			mustWrite(t, c, chunk0, 0, want)
			mustCommit(t, s, c.Freeze(nil))
			copy(want[x.off:], data)

			head := -x.off & (layout.BlockSize - 1)
			runs := mustStore(t, s, data[head:])
			loaded := make([]byte, x.n-head)
			if err := s.LoadBlocks(runs, loaded); err != nil || !bytes.Equal(loaded, data[head:]) {
				t.Fatalf("%+v: the payload does not read back: %v", x, err)
			}
			before := writes.Load()
			check(t, c.Adopt(chunk0, uint32(x.off), data, layout.AppendCRCs(nil, data, head), runs))
			mustRead(t, c, chunk0, 0, want)
			mustCommit(t, s, c.Freeze(nil))
			if n := int(writes.Load() - before); n == 0 || n > x.edges {
				t.Errorf("%+v: %d more writes", x, n)
			}
			s.ReleaseBlocks(runs)
			if u := s.Usage(); u.PendingFree != 0 || u.Used != size+layout.BlockSize {
				t.Errorf("%+v: usage %+v", x, u)
			}
			_, s = d.restart(t, false)
			mustRead(t, mustCopyset(t, s, 1), chunk0, 0, want)
		}
	}
}

// TestAdoptBesideDamage: if a partial block cannot be merged, nothing changes, and the blocks can be adopted after the repair.
func TestAdoptBesideDamage(t *testing.T) {
	s, _, _ := written(t, newDisk(t))
	c := create(t, s, 1)
	want, data := pattern(1, 132<<10), pattern(2, 128<<10)
	old := mustStore(t, s, want)
	check(t, c.Adopt(chunk0, 0, want, nil, old))
	last := old[len(old)-1]
	check(t, s.file.Write(last.Start+Addr(last.N-1), pattern(3, layout.BlockSize)))

	runs := mustStore(t, s, data[3584:])
	before := s.Usage()
	if e, ok := errors.AsType[*ChecksumError](c.Adopt(chunk0, 512, data, nil, runs)); !ok || e.Block != 32 {
		t.Fatalf("the damage gives %v", e)
	}
	if u := s.Usage(); u.Used != before.Used || u.PendingFree != before.PendingFree {
		t.Errorf("usage %+v, was %+v", u, before)
	}
	mustRead(t, c, chunk0, 0, want[:128<<10])
	check(t, c.Repair(chunk0, 128<<10, want[128<<10:]))
	check(t, c.Adopt(chunk0, 512, data, nil, runs))
	copy(want[512:], data)
	mustRead(t, c, chunk0, 0, want)
}

// TestAdoptOfOthers: blocks that are not the log's alone are not adopted; the data is written instead.
func TestAdoptOfOthers(t *testing.T) {
	s, writes, _ := written(t, newDisk(t))
	c := create(t, s, 1)
	want := pattern(1, 128<<10)
	runs := mustStore(t, s, want)
	for i := range 2 {
		n := writes.Load()
		if err := c.Adopt(chunk0, uint32(i)<<20, want, nil, runs); err != nil {
			t.Fatal(err)
		}
		if again := writes.Load() > n; again != (i > 0) {
			t.Fatalf("adoption %d: written again %v", i, again)
		}
		mustRead(t, c, chunk0, uint32(i)<<20, want)
	}
	for _, bad := range []error{
		c.Adopt(chunk0, 512, want[:4096], nil, runs), c.Adopt(chunk0, 0, want[:4096], nil, runs),
		c.Adopt(chunk0, 0, want, []uint32{1}, runs),
	} {
		if !errors.Is(bad, ErrRange) {
			t.Fatal(bad)
		}
	}
}

// TestHoldBlocks: after a restart nothing takes the blocks of the log's entries, and blocks that no entry has are free.
func TestHoldBlocks(t *testing.T) {
	d := newDisk(t)
	s := d.open(t)
	kept, lost := pattern(1, 2<<20), pattern(2, 2<<20)
	runs := mustStore(t, s, kept)
	mustStore(t, s, lost)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = d.open(t)
	if err := s.HoldBlocks(runs); err != nil {
		t.Fatal(err)
	}
	for _, bad := range [][]Blocks{runs, {{Start: 0, N: 1}}, {{Start: 1 << 40, N: 1}}} {
		if err := s.HoldBlocks(bad); !errors.As(err, new(*CorruptError)) {
			t.Fatalf("hold %v: %v", bad, err)
		}
	}
	if u := s.Usage(); u.PendingFree != int64(len(kept)) || u.Used != layout.BlockSize {
		t.Fatalf("usage %+v", u)
	}
	c := create(t, s, 1)
	for i := range uint32(4) {
		mustWrite(t, c, chunk0, i<<20, pattern(uint64(i), 1<<20))
	}
	got := make([]byte, len(kept))
	if err := s.LoadBlocks(runs, got); err != nil || string(got) != string(kept) {
		t.Fatalf("the entry's blocks were overwritten, %v", err)
	}
	s.ReleaseBlocks(runs)
	if u := s.Usage(); u.PendingFree != 0 {
		t.Fatalf("usage %+v", u)
	}
}

// TestHoldBlocksComesFirst: after the first look at the store's space it is too late, because a block of the log may be in a hole then,
// and be given to another.
func TestHoldBlocksComesFirst(t *testing.T) {
	d := newDisk(t)
	s := d.open(t)
	runs := mustStore(t, s, pattern(1, 2<<20))
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = d.open(t)
	s.Usage()
	defer func() {
		if recover() == nil {
			t.Error("the log can still tell of its blocks")
		}
	}()
	_ = s.HoldBlocks(runs)
}

// TestStoreBlocksFails: a failed store leaves no block behind, a failed sync poisons.
func TestStoreBlocksFails(t *testing.T) {
	cause := errors.New("broken")
	s, on := faulty(t, newDisk(t), vfstest.OpWriteAt, cause)
	before := s.Usage().Used
	on.Store(true)
	if _, err := s.StoreBlocks(pattern(1, 64<<10)); !errors.Is(err, cause) {
		t.Fatal(err)
	}
	if u := s.Usage(); u.Used != before || u.PendingFree != 0 {
		t.Fatalf("usage %+v", u)
	}
	if _, err := s.StoreBlocks(make([]byte, 100)); !errors.Is(err, ErrRange) {
		t.Fatal(err)
	}
	s, on = faulty(t, newDisk(t), vfstest.OpSync, cause)
	if _, err := s.StoreBlocks(pattern(1, 64<<10)); err != nil {
		t.Fatal(err)
	}
	on.Store(true)
	if err := s.SyncBlocks(); !errors.As(err, new(*PoisonedError)) || s.Err() == nil {
		t.Fatal(err)
	}
}

// TestLoadBesideBadSector: the partial last block of a payload is read although an earlier one is unreadable.
func TestLoadBesideBadSector(t *testing.T) {
	d := newDisk(t)
	var bad int64
	s, err := d.tryOpen(vfstest.NewFault(d.fs, func(op vfstest.Op) vfstest.Fault {
		if bad != 0 && op.Kind == vfstest.OpReadAt && op.Base() == disk.BlocksName && op.Offset <= bad && op.Offset+op.Length > bad {
			return vfstest.Fault{Err: syscall.EIO}
		}
		return vfstest.Fault{}
	}))
	check(t, err)
	t.Cleanup(func() { _ = s.Close() })
	const whole = 64 << 10
	want := pattern(1, whole+512)
	runs := mustStore(t, s, want)
	bad = int64(runs[0].Start) * layout.BlockSize
	got := make([]byte, len(want))
	if err := s.LoadBlocks(runs, got); !errors.Is(err, syscall.EIO) || errors.Is(err, ErrLastBlock) || !bytes.Equal(got[whole:], want[whole:]) {
		t.Errorf("the last block is missing, or the error is wrong: %v", err)
	}
	bad += whole
	if err := s.LoadBlocks(runs, got); !errors.Is(err, ErrLastBlock) {
		t.Errorf("an unreadable last block gives %v", err)
	}
}
