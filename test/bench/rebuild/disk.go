package main

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// diskDepth is the queue depth at which the disk's sequential rate is measured.
const diskDepth = 4

// sequentialRates writes and reads a new file of n MiB with direct I/O, 1 MiB at a time, and returns the rates in bytes
// per second. The write includes a sync.
func sequentialRates(name string, n int) (write, read float64, err error) {
	f, err := vfs.OS().Open(name, vfs.CreateMissing|vfs.Direct)
	if err != nil {
		return 0, 0, err
	}
	defer func() { err = errors.Join(err, f.Close(), os.Remove(name)) }()
	if err := f.Preallocate(0, int64(n)*mib, false); err != nil {
		return 0, 0, err
	}
	pass := func(do func([]byte, int64) (int, error)) (float64, error) {
		var g errgroup.Group
		began := time.Now()
		for first := range diskDepth {
			g.Go(func() (err error) {
				p := hugeBuffer()
				for i := first; i < n && err == nil; i += diskDepth {
					_, err = do(p, int64(i)*mib)
				}
				return err
			})
		}
		err := errors.Join(g.Wait(), f.Sync())
		return float64(n) * mib / time.Since(began).Seconds(), err
	}
	if write, err = pass(f.WriteAt); err != nil {
		return 0, 0, err
	}
	read, err = pass(f.ReadAt)
	return write, read, err
}

// hugeBuffer returns 1 MiB of random bytes, in a huge page if possible, as the daemons use them.
func hugeBuffer() []byte {
	space := vfs.Aligned(6 * mib)
	_ = unix.Madvise(space, unix.MADV_HUGEPAGE) // only a hint
	p := space[2*mib : 3*mib]
	_, _ = rand.Read(p) // never fails
	return p
}

// uncache drops the chunkservers' data files from the page cache.
func uncache(dir string) error {
	names, err := filepath.Glob(filepath.Join(dir, "chunkserver-*", "store", "blocks"))
	for _, name := range names {
		f, err := os.Open(name)
		if err != nil {
			return err
		}
		if err := errors.Join(unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close()); err != nil {
			return err
		}
	}
	return err
}
