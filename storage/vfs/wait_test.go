//go:build linux

package vfs_test

import (
	"bytes"
	"errors"
	"io"
	iofs "io/fs"
	"math/rand/v2"
	"path"
	"runtime"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// forget drops a range of the file from the page cache, so that the next read waits for the disk.
func forget(t testing.TB, f vfs.File, off, length int64) {
	t.Helper()
	must(t, unix.Fadvise(int(f.(*vfs.OSFile).Fd()), off, length, unix.FADV_DONTNEED))
}

// TestWaitingReads reads ranges of which the page cache has all, some and nothing, while others wait and memory is collected.
func TestWaitingReads(t *testing.T) {
	const size = 1<<20 + 100
	want := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{1}).Read(want) // never fails
	f := create(t, vfs.OS(), path.Join(t.TempDir(), "f"), string(want))
	defer f.Close() //nolint:errcheck // a test's
	must(t, f.Sync())
	var readers sync.WaitGroup
	for i := range 4 {
		readers.Go(func() {
			rng := rand.New(rand.NewPCG(1, uint64(i)))
			for range 100 {
				off := rng.Int64N(size)
				n := rng.IntN(64 << 10)
				forget(t, f, off/2, int64(n))
				b := make([]byte, n)
				got, err := f.ReadAt(b, off)
				rest := want[off:]
				if n <= len(rest) && err != nil || n > len(rest) && err != io.EOF || !bytes.Equal(b[:got], rest[:min(n, len(rest))]) {
					t.Errorf("%d bytes at %d: %d, %v", n, off, got, err)
					return
				}
				if i == 0 {
					runtime.GC()
				}
			}
		})
	}
	readers.Wait()
}

func TestWaitingCallsFail(t *testing.T) {
	f := create(t, vfs.OS(), path.Join(t.TempDir(), "f"), "hello")
	var perr *iofs.PathError
	if _, err := f.ReadAt(make([]byte, 1), -1); !errors.As(err, &perr) || !errors.Is(err, syscall.EINVAL) {
		t.Errorf("a read before the file's begin: %v", err)
	}
	// /dev/null takes what is written and can not be synced.
	if null, err := vfs.OS().Open("/dev/null", vfs.ReadWrite); err != nil {
		t.Error(err)
	} else if err := errors.Join(vfs.WriteSync(null, []byte("x"), 0), null.Close()); !errors.As(err, &perr) || !errors.Is(err, syscall.EINVAL) {
		t.Errorf("a write that was not synced: %v", err)
	}
	if full, err := vfs.OS().Open("/dev/full", vfs.ReadWrite); err != nil {
		t.Error(err)
	} else if err := errors.Join(vfs.WriteSync(full, []byte("x"), 0), full.Close()); !errors.As(err, &perr) || !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("a write without room: %v", err)
	}
	must(t, f.Close())
	if _, err := f.ReadAt(make([]byte, 1), 0); !errors.As(err, &perr) || !errors.Is(err, iofs.ErrClosed) {
		t.Errorf("a read of a closed file: %v", err)
	}
}

// TestWriteSync: what was written is there, whoever waits for it and however.
func TestWriteSync(t *testing.T) {
	for what, fs := range map[string]vfs.FS{"disk": vfs.OS(), "other": vfstest.NewMem()} {
		name := path.Join(t.TempDir(), "f")
		must(t, fs.MkdirAll(path.Dir(name)))
		f := create(t, fs, name, "hello")
		must(t, vfs.WriteSync(f, []byte("world"), 3))
		b := make([]byte, 8)
		if _, err := f.ReadAt(b, 0); err != nil || string(b) != "helworld" {
			t.Errorf("%s: %q, %v", what, b, err)
		}
		must(t, f.Close())
		if err := vfs.WriteSync(f, []byte("x"), 0); !errors.Is(err, iofs.ErrClosed) {
			t.Errorf("%s: a write to a closed file: %v", what, err)
		}
	}
}

func TestWaitingCallsDoNotAllocate(t *testing.T) {
	name := path.Join(t.TempDir(), "f")
	f := create(t, vfs.OS(), name, string(make([]byte, 8192)))
	defer f.Close() //nolint:errcheck // a test's
	b := vfs.Aligned(4096)
	calls := map[string]func() error{
		"read": func() error { _, err := f.ReadAt(b, 0); return err },
		"sync": f.Sync,
	}
	if d, err := vfs.OS().Open(name, vfs.ReadWrite|vfs.Direct); err == nil { // some file systems refuse it
		defer d.Close() //nolint:errcheck // a test's
		calls["direct write"] = func() error { _, err := d.WriteAt(b, 0); return err }
		calls["direct write and sync"] = func() error { return vfs.WriteSync(d, b, 0) }
	}
	must(t, f.Sync())
	for what, call := range calls {
		// The race detector makes sync.Pool forget now and then, which is less than one allocation a call in the mean of many.
		if n := testing.AllocsPerRun(1000, func() { must(t, call()) }); n != 0 {
			t.Errorf("%s: %v allocations", what, n)
		}
	}
}
