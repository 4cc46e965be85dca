//go:build linux

// Package socket reads and writes non-blocking sockets, for users of syscall.RawConn.
//
// Short transfers bypass the Go scheduler (syscall.RawSyscall). They never block, and notifying the scheduler costs
// about as much as the system call itself. In an idle process it also wakes the runtime's monitor thread every time.
// Long transfers do notify the scheduler, so that other goroutines can use the CPU meanwhile.
package socket

import (
	"io"
	"syscall"
	"unsafe"
)

// shortMax is the maximum size of a short transfer, in bytes.
const shortMax = 128 << 10

// Read reads up to len(b) available bytes. It returns syscall.EAGAIN if there are none yet, and io.EOF at the end of
// the stream.
func Read(fd uintptr, b []byte) (int, error) {
	n, err := read(fd, b)
	if n == 0 && err == nil && len(b) > 0 {
		err = io.EOF
	}
	return n, err
}

// Write writes as much of b as the socket accepts. It returns syscall.EAGAIN if the socket is full.
func Write(fd uintptr, b []byte) (int, error) { return write(fd, b) }

// Writev is like Write for 1 to 1024 buffers.
func Writev(fd uintptr, pieces []syscall.Iovec) (int, error) {
	size := 0
	for i := range pieces {
		size += int(pieces[i].Len)
	}
	return call(syscall.SYS_WRITEV, fd, unsafe.Pointer(unsafe.SliceData(pieces)), len(pieces), size)
}

func readNow(fd uintptr, b []byte) (int, error) {
	return call(syscall.SYS_READ, fd, unsafe.Pointer(unsafe.SliceData(b)), len(b), len(b))
}

func writeNow(fd uintptr, b []byte) (int, error) {
	return call(syscall.SYS_WRITE, fd, unsafe.Pointer(unsafe.SliceData(b)), len(b), len(b))
}

// call transfers up to size bytes. It retries if a signal interrupts the system call.
func call(trap, fd uintptr, p unsafe.Pointer, length, size int) (int, error) {
	for {
		var n uintptr
		var errno syscall.Errno
		if size <= shortMax {
			n, _, errno = syscall.RawSyscall(trap, fd, uintptr(p), uintptr(length))
		} else {
			n, _, errno = syscall.Syscall(trap, fd, uintptr(p), uintptr(length))
		}
		switch errno {
		case 0:
			return int(n), nil
		case syscall.EINTR:
		default:
			return 0, errno
		}
	}
}
