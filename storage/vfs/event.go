//go:build linux

package vfs

import (
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// pollEvent is an eventfd in the runtime's poller, which the kernel signals after an AIO request. It is never read, because
// the poller reports each signal, whatever the count.
type pollEvent struct {
	file *os.File
	fd   uint32
	raw  syscall.RawConn
}

// newPollEvent returns nil if the process has no descriptor to spare, or the poller does not accept it.
func newPollEvent() *pollEvent {
	fd, err := unix.Eventfd(0, unix.EFD_NONBLOCK|unix.EFD_CLOEXEC)
	if err != nil {
		return nil
	}
	e := &pollEvent{file: os.NewFile(uintptr(fd), "eventfd"), fd: uint32(fd)}
	if e.raw, err = e.file.SyscallConn(); err == nil {
		err = e.file.SetReadDeadline(time.Time{}) // fails for a file outside the poller
	}
	if err != nil {
		e.close()
		return nil
	}
	return e
}

func (e *pollEvent) close() { _ = e.file.Close() } // nothing can be lost
