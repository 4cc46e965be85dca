//go:build linux

package vfs

import (
	"errors"
	"io"

	"golang.org/x/sys/unix"
)

// Descriptor is a file that a library has opened. Its methods release the processor while they wait for the disk, as those of
// OS do. The file must not be closed during a call.
type Descriptor struct {
	FD int
	// Name is used in errors.
	Name string
}

// ReadAt implements io.ReaderAt.
func (d Descriptor) ReadAt(p []byte, off int64) (int, error) {
	if off < 0 {
		return 0, pathError("read", d.Name, unix.EINVAL)
	}
	t := transfer{p: p, off: off}
	t.read(d.FD)
	if errors.Is(t.err, io.EOF) {
		return t.n, io.EOF
	}
	return t.n, pathError("read", d.Name, t.err)
}

// Sync calls fsync.
func (d Descriptor) Sync() error { return d.sync("fsync", unix.SYS_FSYNC) }

// SyncData calls fdatasync.
func (d Descriptor) SyncData() error { return d.sync("fdatasync", unix.SYS_FDATASYNC) }

func (d Descriptor) sync(op string, trap uintptr) error {
	return pathError(op, d.Name, retryEINTR(func() error { // as package os does
		if _, errno := waitingCall(trap, uintptr(d.FD), 0, 0, 0); errno != 0 {
			return errno
		}
		return nil
	}))
}
