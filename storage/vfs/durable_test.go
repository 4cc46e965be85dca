//go:build linux

package vfs_test

import (
	"bytes"
	"errors"
	iofs "io/fs"
	"runtime"
	"sync"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// TestWriteDurable: concurrent writers each get their own result, also when there are more of them than AIO contexts.
func TestWriteDurable(t *testing.T) {
	each(t, func(t *testing.T, fs vfs.FS, dir string) {
		const writers, rounds = vfs.AIOContextsMax + 4, 10
		f, want := randomFile(t, fs, dir, writers, vfs.ReadWrite|vfs.Direct)
		var wg sync.WaitGroup
		for i := range writers {
			wg.Go(func() {
				page := vfs.Aligned(vfs.DirectAlign)
				for round := range rounds {
					copy(page, bytes.Repeat([]byte{byte(i), byte(round)}, vfs.DirectAlign/2))
					if err := vfs.WriteDurable(f, page, int64(i*vfs.DirectAlign)); err != nil {
						t.Error(err)
					}
					if i == 0 {
						runtime.GC()
					}
				}
				copy(want[i*vfs.DirectAlign:], page)
			})
		}
		wg.Wait()
		got := vfs.Aligned(len(want))
		if _, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
			t.Errorf("the file differs from what was written: %v", err)
		}
	})
}

// TestWriteDurableFails: an error is reported, whether the kernel refuses the submission or fails the write.
func TestWriteDurableFails(t *testing.T) {
	page := vfs.Aligned(vfs.DirectAlign)
	readOnly, _ := randomFile(t, vfs.OS(), t.TempDir(), 1, vfs.Direct)
	if err := vfs.WriteDurable(readOnly, page, 0); !errors.Is(err, syscall.EBADF) {
		t.Errorf("a file that is not open for writing: %v", err)
	}
	f, _ := randomFile(t, vfs.OS(), t.TempDir(), 1, vfs.ReadWrite|vfs.Direct)
	if !f.(*vfs.OSFile).HasDsync() {
		t.Skip("this file system is neither ext4 nor XFS")
	}
	if err := vfs.WriteDurable(f, page[:100], 0); !errors.Is(err, syscall.EINVAL) {
		t.Errorf("a part of a sector: %v", err)
	}
	must(t, vfs.WriteDurable(f, page, 0))
	must(t, f.Close())
	if err := vfs.WriteDurable(f, page, 0); !errors.Is(err, iofs.ErrClosed) {
		t.Errorf("a closed file: %v", err)
	}
}
