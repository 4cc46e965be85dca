//go:build linux

package vfs

import (
	"errors"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A durable write is an AIO write with RWF_DSYNC, whose goroutine waits in the runtime's poller:
//
//	io_submit ──► the kernel writes, and flushes the disk's cache ──► eventfd ──► io_getevents
//
// A blocking call has to wake another thread to run the process meanwhile, and that thread has to sleep again
// afterwards. For a lone write, this is half of all context switches. On a disk that supports FUA, the kernel also
// saves the flush.

// onExt4OrXFS reports whether the file is on a file system whose AIO is known: it completes a direct write with RWF_DSYNC
// only when that is durable.
func (o *osFile) onExt4OrXFS() bool {
	var st unix.Statfs_t
	err := o.control("statfs", func(fd int) error { return unix.Fstatfs(fd, &st) })
	return err == nil && (st.Type == unix.EXT4_SUPER_MAGIC || st.Type == unix.XFS_SUPER_MAGIC)
}

// WriteDurable implements DurableWriter.
func (o *osFile) WriteDurable(p []byte, off int64) error {
	if !o.dsync || len(p) == 0 {
		return o.WriteSync(p, off)
	}
	_, err := o.run("durable write", (*transfer).writeDurable, p, off)
	return err
}

// writeDurable leaves to writeSync whatever AIO has not written.
func (t *transfer) writeDurable(fd int) {
	if c := aioContexts.get(); c != nil {
		t.n, t.err = c.writeDurable(fd, t.p, t.off)
		if c.id != 0 {
			aioContexts.put(c)
		}
	}
	if t.err != nil || t.n == len(t.p) {
		return
	}
	t.p = t.p[t.n:]
	t.off += int64(t.n)
	t.n = 0
	t.writeSync(fd)
}

// aioWaiter is the state of a context's durable write.
type aioWaiter struct {
	event *pollEvent
	// step is aioContext.advance, bound once.
	step func(uintptr) bool
	// inFlight is set from the submission until the result is in events.
	inFlight bool
}

// openWaiter creates the eventfd, unless it exists. That fails while the process has no descriptor to spare.
func (c *aioContext) openWaiter() bool {
	if c.waiter.event == nil {
		c.waiter = aioWaiter{event: newPollEvent(), step: c.advance}
	}
	return c.waiter.event != nil
}

// writeDurable returns how many bytes it has written. That is 0, without an error, if the kernel did not accept the write.
func (c *aioContext) writeDurable(fd int, p []byte, off int64) (int, error) {
	if !c.openWaiter() {
		return 0, nil
	}
	defer runtime.KeepAlive(p) // it is on the heap, where it does not move
	c.blocks[0] = iocb{
		opcode: aioWrite, rwFlags: unix.RWF_DSYNC, flags: aioSignalEvent, eventFD: c.waiter.event.fd,
		fd: uint32(fd), buf: uint64(uintptr(unsafe.Pointer(unsafe.SliceData(p)))), bytes: uint64(len(p)), offset: off,
	}
	c.list[0] = &c.blocks[0]
	c.events[0] = ioEvent{}
	_ = c.waiter.event.raw.Read(c.waiter.step) // if it ends early, a thread waits
	for c.waiter.inFlight {
		n, errno := waitingCall(unix.SYS_IO_GETEVENTS, c.id, 1, 1, uintptr(unsafe.Pointer(&c.events)))
		if errno != 0 && !errors.Is(errno, syscall.EINTR) {
			c.destroy()
			return 0, errno
		}
		c.waiter.inFlight = n != 1
	}
	result := c.events[0].result
	if result < 0 {
		return 0, syscall.Errno(-result)
	}
	return int(result), nil
}

// advance submits the write, or else collects its result. It returns false to be called again after the next signal.
// The submission happens here, because RawConn.Read forgets the signals from before its call.
func (c *aioContext) advance(uintptr) bool {
	if !c.waiter.inFlight {
		// If this blocks, as when the disk's queue is full, the runtime's monitor takes the processor away.
		n, _, _ := syscall.Syscall(unix.SYS_IO_SUBMIT, c.id, 1, uintptr(unsafe.Pointer(&c.list)))
		c.waiter.inFlight = n == 1
		return !c.waiter.inFlight
	}
	var now unix.Timespec
	n, _, errno := syscall.RawSyscall6(unix.SYS_IO_GETEVENTS, c.id, 0, 1, uintptr(unsafe.Pointer(&c.events)), uintptr(unsafe.Pointer(&now)), 0)
	c.waiter.inFlight = n != 1
	return n == 1 || errno != 0
}
