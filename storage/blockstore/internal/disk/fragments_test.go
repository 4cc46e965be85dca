package disk

import (
	"errors"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/allocator"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

const (
	fragmentedBlocks  = 32 * allocator.AreaBlocks
	fragmentedReserve = 8 << 20
)

// openFragmented opens a data file in which only the even blocks are in use.
func openFragmented(t *testing.T, fs vfs.FS) *File {
	t.Helper()
	b := NewFile(fs, "/", 0, fragmentedReserve, 1<<20, 1)
	if err := b.Open([16]byte{1}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = b.Close() })
	for at := extent.Addr(2); at < fragmentedBlocks; at += 2 {
		b.ReserveRun(extent.Run{Start: at, N: 1})
	}
	return b
}

// fullFileSystem returns a file system of which the data file has taken all space.
func fullFileSystem(t *testing.T) *vfstest.Mem {
	t.Helper()
	mem := vfstest.NewMem()
	if err := NewFile(mem, "/", 0, 0, 1<<20, 1).Format([16]byte{1}); err != nil {
		t.Fatal(err)
	}
	f, err := mem.Open("/"+BlocksName, vfs.ReadWrite)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(f.Preallocate(0, fragmentedBlocks*layout.BlockSize, false), f.Close()); err != nil {
		t.Fatal(err)
	}
	mem.SetCapacity(fragmentedBlocks * layout.BlockSize)
	return mem
}

// TestShortHoles: the reserve is restored in bounded steps. The holes count once, also after a restart, and can be used again.
func TestShortHoles(t *testing.T) {
	mem := fullFileSystem(t)
	punches := 0
	fs := vfstest.NewFault(mem, func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpPunchHole {
			punches++
		}
		return vfstest.Fault{}
	})
	b := openFragmented(t, fs)
	_, room := b.Usage()
	for range 8 {
		punches = 0
		b.RestoreReserve()
		if punches > surplusRuns+allocator.AreaBlocks/2 {
			t.Errorf("one call has deallocated %d runs", punches)
		}
	}
	if space, _ := mem.Space("/"); space.Free != fragmentedReserve {
		t.Fatalf("the file system has %d bytes free", space.Free)
	}

	punches = 0
	again := openFragmented(t, fs)
	counts, roomAgain := again.Usage()
	if counts != b.Counts() || roomAgain != room || punches > 0 {
		t.Errorf("%+v and %d bytes became %+v and %d, with %d deallocations", b.Counts(), room, counts, roomAgain, punches)
	}

	mem.SetCapacity(fragmentedBlocks*layout.BlockSize + fragmentedReserve)
	if _, err := again.Allocate(fragmentedBlocks/2, nil); err != nil || again.Counts().File != fragmentedBlocks {
		t.Errorf("%v, %+v", err, again.Counts())
	}
	checkAreas(t, &again.alloc)
}

// largeBlocks is a file system that allocates 64 KiB at a time.
type largeBlocks struct{ vfs.FS }

func (l largeBlocks) Space(dir string) (vfs.Space, error) {
	space, err := l.FS.Space(dir)
	space.BlockSize = 64 << 10
	return space, err
}

// TestNoShortHoles: free blocks stay usable if the file system cannot take them.
func TestNoShortHoles(t *testing.T) {
	refusing := vfstest.NewFault(fullFileSystem(t), func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpPunchHole {
			return vfstest.Fault{Err: syscall.ENOSPC}
		}
		return vfstest.Fault{}
	})
	for _, fs := range []vfs.FS{refusing, largeBlocks{fullFileSystem(t)}} {
		b := openFragmented(t, fs)
		before := b.Counts()
		b.RestoreReserve()
		if b.Counts() != before {
			t.Errorf("%T: %+v became %+v", fs, before, b.Counts())
		}
	}
}
