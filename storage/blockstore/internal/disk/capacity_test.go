package disk

import (
	"errors"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// TestFindLongest: on the machine's own file system the last block that a file can have is found, to the block, and nothing is changed.
func TestFindLongest(t *testing.T) {
	b := NewFile(vfs.OS(), t.TempDir(), 0, 0, 1<<20, 1)
	if err := errors.Join(b.Format([16]byte{1}), b.Open([16]byte{1})); err != nil {
		t.Fatal(err)
	}
	defer b.Close() //nolint:errcheck // a test's
	b.ProbeMaxSize()
	if size, err := b.Size(); size != layout.BlockSize || err != nil {
		t.Errorf("the file has %d bytes now: %v", size, err)
	}
	n := b.capacity.Load()
	if n == 0 {
		t.Skip("files of this file system have no end")
	}
	t.Logf("%d blocks", n)
	if err := b.f.Preallocate((n-1)*layout.BlockSize, layout.BlockSize, false); err != nil {
		t.Errorf("the last block: %v", err)
	}
	if err := b.f.Preallocate(n*layout.BlockSize, layout.BlockSize, false); !errors.Is(err, syscall.EFBIG) {
		t.Errorf("one more: %v", err)
	}
}

// TestBound: a capacity is only ever lowered, and writes leave the reserve alone even if nothing else is left.
func TestBound(t *testing.T) {
	b := NewFile(vfstest.NewMem(), "/", 100*layout.BlockSize, 10*layout.BlockSize, 1<<20, 1)
	for _, x := range []struct{ to, capacity, limit int64 }{{200, 100, 90}, {50, 50, 40}, {60, 50, 40}, {5, 5, 0}} {
		b.bound(x.to)
		if b.capacity.Load() != x.capacity || int64(b.alloc.Counts().Limit) != x.limit {
			t.Errorf("bound by %d: capacity %d, limit %d", x.to, b.capacity.Load(), b.alloc.Counts().Limit)
		}
	}
}
