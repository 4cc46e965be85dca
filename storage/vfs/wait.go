//go:build linux

package vfs

import (
	"io"
	iofs "io/fs"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A goroutine in a system call keeps its processor (the runtime's P) until the runtime's monitor thread, which polls at
// intervals of 20 µs or more, takes it away. Calls that wait for a disk nearly always take that long, and a daemon
// with few processors does nothing else in the meantime. These calls therefore release their processor immediately:
//
//	Sync, WriteSync, direct I/O                always
//	ReadAt                                     only for bytes that are not in the page cache, as RWF_NOWAIT shows
//
// Other calls reach only the page cache or are rare. cmd/ashlar relies on this when it lets the monitor sleep longer.

// entersyscallblock tells the scheduler that the goroutine is about to wait in a system call. The runtime keeps it and
// exitsyscall for packages like this one (go.dev/issue/67401).
//
//go:linkname entersyscallblock runtime.entersyscallblock
func entersyscallblock()

//go:linkname exitsyscall runtime.exitsyscall
func exitsyscall()

// An offset is passed as one system call argument, so uintptr must have 64 bits.
const _ uintptr = 1 << 32

// waitingCall makes a system call without a processor. Between the two calls of the runtime the stack must not grow.
//
//go:nosplit
//go:norace
//go:uintptrescapes
func waitingCall(trap, fd, p, length, off uintptr) (int, syscall.Errno) {
	entersyscallblock()
	n, _, errno := syscall.RawSyscall6(trap, fd, p, length, off, 0, 0)
	exitsyscall()
	return int(n), errno
}

// waitingWriteSync writes and, if all was written, syncs without a processor: to give it up and to get it again costs
// about what one of the calls does. It returns how much was written, and whether errno is that of fdatasync.
//
//go:nosplit
//go:norace
//go:uintptrescapes
func waitingWriteSync(fd, p, length, off uintptr) (n uintptr, synced bool, errno syscall.Errno) {
	entersyscallblock()
	n, _, errno = syscall.RawSyscall6(unix.SYS_PWRITE64, fd, p, length, off, 0, 0)
	if errno == 0 && n == length {
		synced = true
		_, _, errno = syscall.RawSyscall6(unix.SYS_FDATASYNC, fd, 0, 0, 0, 0, 0)
	}
	exitsyscall()
	return n, synced, errno
}

// FaultIn has the kernel provide the pages of n bytes of memory at a page boundary, without changing their content. It
// releases its processor, because a huge page takes milliseconds in a virtual machine. It needs Linux 5.14.
func FaultIn(at, n uintptr) error {
	if _, errno := waitingCall(unix.SYS_MADVISE, at, n, unix.MADV_POPULATE_WRITE, 0); errno != 0 && errno != unix.EINTR {
		return errno
	}
	return nil
}

// transfer is one ReadAt, WriteAt, WriteSync or Sync of an osFile. Transfers are pooled with call already bound, so
// these methods do not allocate.
type transfer struct {
	call func(fd uintptr)
	do   func(*transfer, int)
	p    []byte
	off  int64
	n    int
	err  error
}

var transfers = sync.Pool{New: func() any {
	t := &transfer{}
	t.call = func(fd uintptr) { t.do(t, int(fd)) }
	return t
}}

// run does one transfer on the file's descriptor.
func (o *osFile) run(op string, do func(*transfer, int), p []byte, off int64) (int, error) {
	if off < 0 {
		return 0, pathError(op, o.f.Name(), syscall.EINVAL)
	}
	t := transfers.Get().(*transfer)
	t.do = do
	t.p = p
	t.off = off
	t.n = 0
	t.err = nil
	if cerr := o.raw.Control(t.call); cerr != nil {
		t.err = iofs.ErrClosed // the only way Control itself can fail
	}
	n, err := t.n, t.err
	t.do, t.p = nil, nil
	transfers.Put(t)
	if err == nil || err == io.EOF { //nolint:errorlint // io.ReaderAt: EOF is returned as it is
		return n, err
	}
	return n, pathError(op, o.f.Name(), err)
}

// read fills p: from the page cache without waiting, and the rest from the disk.
func (t *transfer) read(fd int) {
	if n, err := unix.Preadv2(fd, [][]byte{t.p}, t.off, unix.RWF_NOWAIT); err == nil {
		t.n = n
	}
	t.readDirect(fd)
}

func (t *transfer) readDirect(fd int)  { t.whole(unix.SYS_PREAD64, fd) }
func (t *transfer) writeDirect(fd int) { t.whole(unix.SYS_PWRITE64, fd) }

// whole continues until all of p is transferred, or until io.EOF or an error.
func (t *transfer) whole(trap uintptr, fd int) {
	for t.n < len(t.p) {
		p := t.p[t.n:]
		n, errno := waitingCall(trap, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(p))), uintptr(len(p)), uintptr(t.off+int64(t.n)))
		switch {
		case errno == syscall.EINTR:
		case errno != 0:
			t.err = errno
			return
		case n == 0:
			t.err = io.EOF
			return
		default:
			t.n += n
		}
	}
}

func (t *transfer) writeSync(fd int) {
	n, synced, errno := waitingWriteSync(uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(t.p))), uintptr(len(t.p)), uintptr(t.off))
	if errno != 0 && (synced || errno != syscall.EINTR) {
		t.err = errno
		return
	}
	if errno == 0 {
		t.n = int(n)
	}
	if synced {
		return
	}
	t.whole(unix.SYS_PWRITE64, fd)
	if t.err == nil {
		t.sync(fd)
	}
}

func (t *transfer) sync(fd int) {
	if _, errno := waitingCall(unix.SYS_FDATASYNC, uintptr(fd), 0, 0, 0); errno != 0 {
		t.err = errno
	}
}
