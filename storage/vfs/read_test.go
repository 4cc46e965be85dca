//go:build linux

package vfs_test

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"path"
	"sync"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// randomFile creates a synced file of n pages, and opens it again with flags.
func randomFile(t *testing.T, fs vfs.FS, dir string, n int, flags vfs.OpenFlags) (vfs.File, []byte) {
	t.Helper()
	want := make([]byte, n*vfs.DirectAlign)
	_, _ = rand.NewChaCha8([32]byte{2}).Read(want) // never fails
	w := create(t, fs, path.Join(dir, "f"), string(want))
	must(t, errors.Join(w.Sync(), w.Close()))
	f, err := fs.Open(path.Join(dir, "f"), flags)
	if errors.Is(err, syscall.EINVAL) {
		t.Skip("this file system has no direct I/O")
	}
	must(t, err)
	t.Cleanup(func() { _ = f.Close() })
	return f, want
}

// TestReadBatch: each range of concurrent batches gets its own bytes and its own error.
func TestReadBatch(t *testing.T) {
	each(t, func(t *testing.T, fs vfs.FS, dir string) {
		const size = 64
		f, want := randomFile(t, fs, dir, size, vfs.Direct)
		if !vfs.ReadBatch(f, []vfs.Range{{Data: vfs.Aligned(vfs.DirectAlign)}, {Data: vfs.Aligned(vfs.DirectAlign)}}) {
			t.Skip("this system has no asynchronous I/O")
		}
		var wg sync.WaitGroup
		for _, n := range []int{1, 2, vfs.AIODepth, 2*vfs.AIODepth + 1} {
			wg.Go(func() {
				rng := rand.New(rand.NewPCG(1, uint64(n)))
				ranges := make([]vfs.Range, n)
				for i := range ranges {
					ranges[i] = vfs.Range{Data: vfs.Aligned((1 + rng.IntN(4)) * vfs.DirectAlign), Offset: rng.Int64N(size+2) * vfs.DirectAlign, Err: syscall.EIO}
				}
				if !vfs.ReadBatch(f, ranges) {
					t.Errorf("a batch of %d was refused", n)
				}
				for _, r := range ranges {
					end := int(r.Offset) + len(r.Data)
					if end > len(want) && !errors.Is(r.Err, io.EOF) || end <= len(want) && (r.Err != nil || !bytes.Equal(r.Data, want[r.Offset:end])) {
						t.Errorf("%d bytes at %d in a batch of %d: %v", len(r.Data), r.Offset, n, r.Err)
					}
				}
			})
		}
		wg.Wait()
	})
}

// TestReadBatchWithoutAIO: without a context, only a single range is read.
func TestReadBatchWithoutAIO(t *testing.T) {
	f, want := randomFile(t, vfs.OS(), t.TempDir(), 2, vfs.Direct)
	defer vfs.TakeAIOContexts()()
	ranges := []vfs.Range{{Data: vfs.Aligned(vfs.DirectAlign)}, {Data: vfs.Aligned(vfs.DirectAlign)}}
	if vfs.ReadBatch(f, ranges) {
		t.Error("two ranges were read without a context")
	}
	if !vfs.ReadBatch(f, ranges[:1]) || ranges[0].Err != nil || !bytes.Equal(ranges[0].Data, want[:vfs.DirectAlign]) {
		t.Errorf("a single range: %v", ranges[0].Err)
	}
}

// TestReadBatchRefused: a batch ends when the kernel refuses one of its reads, and leaves no event for the next batch.
func TestReadBatchRefused(t *testing.T) {
	f, want := randomFile(t, vfs.OS(), t.TempDir(), 1, vfs.Direct)
	ranges := make([]vfs.Range, 2*vfs.AIODepth)
	for i := range ranges {
		ranges[i].Data = vfs.Aligned(vfs.DirectAlign)
	}
	for _, bad := range []int{0, 3, vfs.AIODepth, vfs.AIODepth + 3} {
		ranges[bad].Offset = -vfs.DirectAlign
		if vfs.ReadBatch(f, ranges) {
			t.Errorf("range %d has a negative offset, and was accepted", bad)
		}
		ranges[bad].Offset = 0
		next := []vfs.Range{{Data: vfs.Aligned(vfs.DirectAlign)}, {Data: vfs.Aligned(vfs.DirectAlign), Offset: vfs.DirectAlign}}
		if vfs.ReadBatch(f, next) && (next[0].Err != nil || !bytes.Equal(next[0].Data, want) || !errors.Is(next[1].Err, io.EOF)) {
			t.Errorf("the next batch: %v, %v", next[0].Err, next[1].Err)
		}
	}
}

// TestReadCached: a hit has the file's bytes, and a range beyond the end is a miss.
func TestReadCached(t *testing.T) {
	each(t, func(t *testing.T, fs vfs.FS, dir string) {
		f, want := randomFile(t, fs, dir, 4, vfs.ReadOnly)
		p := make([]byte, 5000)
		if !vfs.ReadCached(f, p, 100) {
			if _, real := f.(*vfs.OSFile); real {
				t.Skip("this file system does not support RWF_NOWAIT")
			}
			t.Fatal("a miss")
		}
		if !bytes.Equal(p, want[100:5100]) || vfs.ReadCached(f, p, int64(len(want)-100)) {
			t.Error("wrong bytes, or a hit beyond the end")
		}
	})
}

// TestMissReadsNothing: neither a question nor a miss brings pages into the cache, and a random read only its own.
func TestMissReadsNothing(t *testing.T) {
	const size = 256 * vfs.DirectAlign
	f, _ := randomFile(t, vfs.OS(), t.TempDir(), size/vfs.DirectAlign, vfs.Random)
	fd := f.(*vfs.OSFile).Fd()
	forget(t, f, 0, size)
	if n, ok := vfs.CachedPages(fd, 0, size); !ok || n > 0 {
		t.Skip("this system has no cachestat, or keeps the file in memory")
	}
	p := make([]byte, size/4)
	if vfs.ReadCached(f, p, 0) || vfs.Cached(f, 0, size) {
		t.Error("a hit in an evicted file")
	}
	_, err := f.ReadAt(p, size/2)
	must(t, err)
	if n, _ := vfs.CachedPages(fd, 0, size); n != vfs.Pages(size/2, size/4) || vfs.ResidentPages(fd, 0, size) != n {
		t.Errorf("cachestat finds %d pages and mincore %d, after %d were read", n, vfs.ResidentPages(fd, 0, size), vfs.Pages(size/2, size/4))
	}
	defer vfs.NoCachestat.Store(false)
	for _, missing := range []bool{false, true} {
		vfs.NoCachestat.Store(missing)
		if !vfs.Cached(f, size/2+1, size/4) || vfs.Cached(f, 1, size-1) || !vfs.ReadCached(f, p, size/2) {
			t.Errorf("wrong answers; without cachestat: %v", missing)
		}
	}
}

// TestReadFaults: faults reach cached reads, and single ranges of a batch.
func TestReadFaults(t *testing.T) {
	fs := vfstest.NewFault(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
		switch {
		case op.Kind == vfstest.OpReadAt && op.Offset == vfs.DirectAlign:
			return vfstest.Fault{Err: syscall.EIO}
		case op.NoWait:
			return vfstest.Fault{Flip: []int64{0}}
		}
		return vfstest.Fault{}
	})
	direct, want := randomFile(t, fs, "/", 2, vfs.Direct)
	ranges := []vfs.Range{{Data: vfs.Aligned(vfs.DirectAlign), Offset: vfs.DirectAlign}, {Data: vfs.Aligned(vfs.DirectAlign)}}
	if !vfs.ReadBatch(direct, ranges) || !errors.Is(ranges[0].Err, syscall.EIO) || ranges[1].Err != nil || !bytes.Equal(ranges[1].Data, want[:vfs.DirectAlign]) {
		t.Errorf("batch: %v, %v", ranges[0].Err, ranges[1].Err)
	}
	f, err := fs.Open("/f", vfs.ReadOnly)
	must(t, err)
	p := make([]byte, 1)
	if vfs.ReadCached(f, p, vfs.DirectAlign) || !vfs.ReadCached(f, p, 0) || p[0] != want[0]^1 {
		t.Error("a fault did not reach a cached read")
	}
}
