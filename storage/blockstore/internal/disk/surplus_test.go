package disk

import (
	"errors"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/allocator"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// TestGiveBack: empty areas behind what the streams may have go back to the file system, those with a block stay, and what was
// given back can be had again.
func TestGiveBack(t *testing.T) {
	const areas = 64
	mem := vfstest.NewMem()
	mem.SetCapacity(1 << 30)
	refuse := false
	b := NewFile(vfstest.NewFault(mem, func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpPunchHole && refuse {
			return vfstest.Fault{Err: errors.New("not now")}
		}
		return vfstest.Fault{}
	}), "/", 0, 0, allocator.AreaBlocks*layout.BlockSize, 1)
	if err := errors.Join(b.Format([16]byte{1}), b.Open([16]byte{1})); err != nil {
		t.Fatal(err)
	}
	defer b.Close() //nolint:errcheck // a test's
	if _, err := b.Allocate(areas*allocator.AreaBlocks-1, nil); err != nil {
		t.Fatal(err)
	}
	free := func() int64 {
		s, err := mem.Space("/")
		if err != nil {
			t.Fatal(err)
		}
		return s.Free
	}
	if n := b.GiveBack(); n != 0 {
		t.Errorf("of a full file %d blocks went back", n)
	}
	// All is free but block 5 of area 40 and the first eight areas.
	b.Unallocate([]extent.Run{
		{Start: 8 * allocator.AreaBlocks, N: 32*allocator.AreaBlocks + 5}, {Start: 40*allocator.AreaBlocks + 6, N: 24*allocator.AreaBlocks - 6},
	})
	had := b.Counts()
	before := free()
	refuse = true
	if n := b.GiveBack(); n != 0 || b.Counts() != had || free() != before {
		t.Errorf("what the file system refused: %d blocks, %+v became %+v", n, had, b.Counts())
	}
	refuse = false
	n := b.GiveBack()
	c := b.Counts()
	keep := 2 * c.Used
	if n < areas*allocator.AreaBlocks-c.Used-keep-2*allocator.AreaBlocks || c.Free < keep || free()-before != n*layout.BlockSize || c.Holes != n ||
		c.Free+c.Holes+c.Used != c.File {
		t.Errorf("%d blocks went back, %d bytes are free more: %+v", n, free()-before, c)
	}
	if again := b.GiveBack(); again != 0 {
		t.Errorf("then %d blocks more", again)
	}
	if _, err := b.Allocate(uint32(c.Free+c.Holes), nil); err != nil || b.Counts().File != c.File {
		t.Errorf("all of it: %v, %+v", err, b.Counts())
	}
}

// TestRestoreReserve: empty areas go back to the file system as far as something else has taken the reserve.
func TestRestoreReserve(t *testing.T) {
	const area = allocator.AreaBlocks * layout.BlockSize
	mem := vfstest.NewMem()
	b := NewFile(mem, "/", 0, 4*area, area, 1)
	if err := errors.Join(b.Format([16]byte{1}), b.Open([16]byte{1})); err != nil {
		t.Fatal(err)
	}
	defer b.Close() //nolint:errcheck // a test's
	runs, err := b.Allocate(16*allocator.AreaBlocks-1, nil)
	if err != nil {
		t.Fatal(err)
	}
	b.Unallocate(runs)
	for _, x := range []struct{ free, holes int64 }{{4 * area, 0}, {area + area/2, 3}} {
		s, _ := mem.Space("/")
		mem.SetCapacity(s.Total - s.Free + x.free)
		b.RestoreReserve()
		if b.Counts().Holes != x.holes*allocator.AreaBlocks {
			t.Errorf("with %d bytes free: %+v", x.free, b.Counts())
		}
	}
}

// TestSparseFileReopened: the free blocks of a file with holes are still available after a restart.
func TestSparseFileReopened(t *testing.T) {
	const area = allocator.AreaBlocks * layout.BlockSize
	mem := vfstest.NewMem()
	mem.SetCapacity(20 * area)
	b := NewFile(mem, "/", 0, 4*area, 16*area, 1)
	if err := errors.Join(b.Format([16]byte{1}), b.Open([16]byte{1})); err != nil {
		t.Fatal(err)
	}
	runs, err := b.Allocate(allocator.AreaBlocks, nil)
	if err != nil {
		t.Fatal(err)
	}
	b.Retire(allocator.AreaBlocks)
	b.Release(runs, true)
	had, before := b.Usage()
	again := NewFile(mem, "/", 0, 4*area, 16*area, 1)
	if err := errors.Join(b.Close(), again.Open([16]byte{1})); err != nil || had.Holes == 0 {
		t.Fatal(err, had)
	}
	defer again.Close() //nolint:errcheck // a test's
	if _, now := again.Usage(); now != before {
		t.Errorf("%d bytes were free, and %d are after the restart", before, now)
	}
	if _, err := again.Allocate(15*allocator.AreaBlocks, nil); err != nil {
		t.Error(err)
	}
}
