package disk

import (
	"errors"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/allocator"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// TestSpreadFailsOnce: what the file system refused is asked for again after a while, not for each area.
func TestSpreadFailsOnce(t *testing.T) {
	const areas, spare = 16, allocator.AreaBlocks / 4 // free blocks in each area
	mem := vfstest.NewMem()
	mem.SetCapacity(1 << 30)
	refused := 0
	refuse := false
	b := NewFile(vfstest.NewFault(mem, func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpPreallocate && refuse {
			refused++
			return vfstest.Fault{Err: syscall.ENOSPC}
		}
		return vfstest.Fault{}
	}), "/", 0, 0, allocator.AreaBlocks*layout.BlockSize, 1)
	if err := errors.Join(b.Format([16]byte{1}), b.Open([16]byte{1})); err != nil {
		t.Fatal(err)
	}
	defer b.Close() //nolint:errcheck // a test's
	must := func(n uint32) {
		t.Helper()
		if _, err := b.Allocate(n, nil); err != nil {
			t.Fatal(err)
		}
	}
	must(areas*allocator.AreaBlocks - 1)
	for i := range extent.Addr(areas) {
		b.Unallocate([]extent.Run{{Start: i*allocator.AreaBlocks + 1, N: spare}})
	}
	size := b.alloc.Size()
	refuse = true
	must(1)
	first := refused
	for range 3 * spare { // three areas more
		must(1)
	}
	if first == 0 || refused != first || b.alloc.Size() != size {
		t.Errorf("asked %d times, then %d times; %d blocks became %d", first, refused-first, size, b.alloc.Size())
	}
	refuse = false
	b.tight.Store(1) // tightBlocks later
	for range spare {
		must(1)
	}
	if b.alloc.Size() <= size {
		t.Error("the file did not grow when it could")
	}
}

// TestUsageWhileGrowing: while a file system gives disk space to the file, which takes a while, no less is free than before.
func TestUsageWhileGrowing(t *testing.T) {
	const capacity, step = 64 << 20, 8 << 20
	mem := vfstest.NewMem()
	mem.SetCapacity(capacity)
	var b *File
	least := int64(capacity)
	looks := 0
	b = NewFile(vfstest.NewFault(mem, func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpPreallocate && op.Offset > 0 {
			mem.SetCapacity(capacity - step/2) // half of it is done
			_, room := b.Usage()
			least = min(least, room)
			looks++
			mem.SetCapacity(capacity)
		}
		return vfstest.Fault{}
	}), "/", 0, 0, step, 1)
	if err := errors.Join(b.Format([16]byte{1}), b.Open([16]byte{1})); err != nil {
		t.Fatal(err)
	}
	defer b.Close() //nolint:errcheck // a test's
	n, before := b.Usage()
	if _, err := b.Allocate(1, nil); err != nil {
		t.Fatal(err)
	}
	if looks == 0 || least < before {
		t.Errorf("%d bytes are free before the file grows, %d at least in the %d times meanwhile (%+v)", before, least, looks, n)
	}
	if _, after := b.Usage(); after < before-2*layout.BlockSize || after > before {
		t.Errorf("%d bytes are free before the file grows, %d afterwards", before, after)
	}
}

// TestReopened: what is free in a file that has all its disk space can be used at once after a start. Where some of the space was given
// back, it is asked for again first.
func TestReopened(t *testing.T) {
	const areas = 16
	for _, punched := range []bool{false, true} {
		fs := vfstest.NewMem()
		fs.SetCapacity(1 << 30)
		open := func() *File { return NewFile(fs, "/", 0, 0, allocator.AreaBlocks*layout.BlockSize, 1) }
		b := open()
		if err := errors.Join(b.Format([16]byte{1}), b.Open([16]byte{1})); err != nil {
			t.Fatal(err)
		}
		if _, err := b.Allocate(areas*allocator.AreaBlocks-1, nil); err != nil {
			t.Fatal(err)
		}
		if punched && !b.punch(extent.Run{Start: 4 * allocator.AreaBlocks, N: allocator.AreaBlocks}) {
			t.Fatal("no hole")
		}
		if err := b.Close(); err != nil {
			t.Fatal(err)
		}
		b = open()
		if err := b.Open([16]byte{1}); err != nil {
			t.Fatal(err)
		}
		for at := extent.Addr(1); at < areas/2*allocator.AreaBlocks; at += 8 {
			b.ReserveRun(extent.Run{Start: at, N: 4})
		}
		runs, err := b.Allocate(allocator.AreaBlocks, nil)
		if err != nil || len(runs) != 1 && !punched {
			t.Errorf("punched %v: 1 MiB in %d pieces, %v", punched, len(runs), err)
		}
		if n := b.alloc.Counts().Holes; n > 0 != punched {
			t.Errorf("punched %v: %d blocks are thought to be without disk space", punched, n)
		}
		_ = b.Close()
	}
}
