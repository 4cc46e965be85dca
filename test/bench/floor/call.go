package main

import (
	"io"
	"syscall"
	"unsafe"
)

// The scheduler of Go has no part in these calls.

// store writes b to a file, which takes all of it or fails, and syncs.
func store(fd int, b []byte, off int64) error {
	_, _, errno := syscall.RawSyscall6(syscall.SYS_PWRITE64, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)), uintptr(off), 0, 0)
	if errno == 0 {
		_, _, errno = syscall.RawSyscall(syscall.SYS_FDATASYNC, uintptr(fd), 0, 0)
	}
	if errno != 0 {
		return errno
	}
	return nil
}

// whole reads or writes all of b.
func whole(trap uintptr, fd int, b []byte) error {
	for len(b) > 0 {
		n, _, errno := syscall.RawSyscall(trap, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)))
		switch {
		case errno == syscall.EINTR:
		case errno != 0:
			return errno
		case n == 0:
			return io.EOF
		default:
			b = b[n:]
		}
	}
	return nil
}
