//go:build linux

package vfs

import (
	"fmt"
	"os"
	"sync/atomic"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

var pageSize = int64(os.Getpagesize())

// noCachestat is set once cachestat(2) has turned out to be missing (before Linux 6.5) or forbidden.
var noCachestat atomic.Bool

// Cached implements CacheReader.
func (o *osFile) Cached(off, length int64) (is bool) {
	_ = o.raw.Control(func(fd uintptr) { // a closed file has nothing cached
		n, ok := cachedPages(fd, off, length)
		if !ok {
			n = residentPages(fd, off, length)
		}
		is = 2*n > pages(off, length)
	})
	return is
}

// ReadCached implements CacheReader.
func (o *osFile) ReadCached(p []byte, off int64) bool {
	if o.direct || len(p) == 0 {
		return len(p) == 0
	}
	n, _ := o.run("read", (*transfer).readCached, p, off)
	return n == len(p)
}

// readCached asks the page cache first, because RWF_NOWAIT may start reading a missing page. That costs several times as
// much as a hit, and blocks while the disk's queue is full. Neither call sleeps, so the scheduler is not notified.
func (t *transfer) readCached(fd int) {
	length := int64(len(t.p))
	if n, ok := cachedPages(uintptr(fd), t.off, length); ok && n < pages(t.off, length) {
		return
	}
	v := unix.Iovec{Base: unsafe.SliceData(t.p)}
	v.SetLen(len(t.p))
	n, _, errno := syscall.RawSyscall6(unix.SYS_PREADV2, uintptr(fd), uintptr(unsafe.Pointer(&v)), 1, uintptr(t.off), 0, unix.RWF_NOWAIT)
	if errno == 0 {
		t.n = int(n)
	}
}

// noWaitReads reports whether RWF_NOWAIT starts reading a missing page in a release of Linux. It does from 6.12 on.
func noWaitReads(release string) bool {
	var major, minor int
	_, err := fmt.Sscanf(release, "%d.%d", &major, &minor)
	return err != nil || major > 6 || major == 6 && minor >= 12
}

func kernelRelease() string {
	var name unix.Utsname
	_ = unix.Uname(&name) // an empty release counts as a new one
	return unix.ByteSliceToString(name.Release[:])
}

// pages returns the number of pages that a range touches.
func pages(off, length int64) int64 { return (off+length+pageSize-1)/pageSize - off/pageSize }

// cachedPages returns how many pages of a range are in the page cache, or false if cachestat cannot tell.
func cachedPages(fd uintptr, off, length int64) (int64, bool) {
	if noCachestat.Load() {
		return 0, false
	}
	r := unix.CachestatRange{Off: uint64(off), Len: uint64(length)}
	stat := unix.Cachestat_t{}
	_, _, errno := syscall.RawSyscall6(unix.SYS_CACHESTAT, fd, uintptr(unsafe.Pointer(&r)), uintptr(unsafe.Pointer(&stat)), 0, 0, 0)
	if errno == syscall.ENOSYS || errno == syscall.EPERM {
		noCachestat.Store(true)
	}
	return int64(stat.Cache), errno == 0
}

// residentPages is cachedPages by mincore(2), which needs a mapping and so is too slow for small reads. It returns 0
// after an error.
func residentPages(fd uintptr, off, length int64) (n int64) {
	resident := make([]byte, pages(off, length))
	m, err := unix.Mmap(int(fd), off/pageSize*pageSize, len(resident)*int(pageSize), unix.PROT_NONE, unix.MAP_SHARED)
	if err != nil {
		return 0
	}
	defer unix.Munmap(m) //nolint:errcheck // fails only for what is not a mapping
	_, _, errno := syscall.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&m[0])), uintptr(len(m)), uintptr(unsafe.Pointer(&resident[0])))
	if errno != 0 {
		return 0
	}
	for _, r := range resident {
		n += int64(r & 1)
	}
	return n
}
