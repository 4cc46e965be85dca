//go:build linux

package vfs

import (
	"errors"
	"io"
	"runtime"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Batches use Linux AIO (io_submit(2)). For direct I/O it does what io_uring does, needs no shared rings, and is
// allowed in containers, whose default profiles forbid io_uring.

const (
	// aioDepth is the number of requests that one batch has in flight.
	aioDepth = 64
	// aioContextsMax limits the concurrent batches and durable writes of the process. Each context takes aioDepth from the system's
	// fs.aio-max-nr, which is 65,536 by default.
	aioContextsMax = 16
)

// Values of linux/aio_abi.h.
const (
	aioRead        = 0 // IOCB_CMD_PREAD
	aioWrite       = 1 // IOCB_CMD_PWRITE
	aioSignalEvent = 1 // IOCB_FLAG_RESFD
)

// iocb is struct iocb of linux/aio_abi.h, on a little-endian machine.
type iocb struct {
	data    uint64
	_       uint32 // key
	rwFlags uint32
	opcode  uint16
	_       uint16 // priority
	fd      uint32
	buf     uint64
	bytes   uint64
	offset  int64
	_       uint64
	flags   uint32
	eventFD uint32
}

// ioEvent is struct io_event.
type ioEvent struct {
	data, _   uint64
	result, _ int64
}

// aioContext is a kernel context with space for the arguments of its calls. One goroutine at a time uses it.
type aioContext struct {
	id     uintptr
	blocks [aioDepth]iocb
	list   [aioDepth]*iocb
	events [aioDepth]ioEvent
	waiter aioWaiter
}

// aioPool creates contexts on demand and keeps them, because destroying one takes milliseconds.
type aioPool struct {
	sync.Mutex
	free []*aioContext
	// left is how many more contexts may be created.
	left int
}

var aioContexts = aioPool{left: aioContextsMax}

// get returns an idle context, or nil. If the kernel refuses one, the pool stays at its present size.
func (p *aioPool) get() *aioContext {
	p.Lock()
	defer p.Unlock()
	if last := len(p.free) - 1; last >= 0 {
		c := p.free[last]
		p.free = p.free[:last]
		return c
	}
	if p.left == 0 {
		return nil
	}
	c := &aioContext{}
	if _, _, errno := syscall.Syscall(unix.SYS_IO_SETUP, aioDepth, uintptr(unsafe.Pointer(&c.id)), 0); errno != 0 {
		p.left = 0
		return nil
	}
	p.left--
	return c
}

func (p *aioPool) put(c *aioContext) {
	p.Lock()
	defer p.Unlock()
	p.free = append(p.free, c)
}

// ReadBatch implements BatchReader.
func (o *osFile) ReadBatch(ranges []Range) bool {
	if !o.direct {
		return false
	}
	if len(ranges) == 1 {
		_, ranges[0].Err = o.ReadAt(ranges[0].Data, ranges[0].Offset)
		return true
	}
	return o.batch(aioRead, ranges)
}

// WriteBatch implements BatchWriter. It leaves to WriteAt whatever AIO has neither written nor failed to write.
func (o *osFile) WriteBatch(ranges []Range) error {
	if !o.direct || len(ranges) < 2 {
		return writeEach(o, ranges)
	}
	for i := range ranges {
		ranges[i].Err = io.EOF // as after a short write
	}
	o.batch(aioWrite, ranges)
	for _, r := range ranges {
		err := r.Err
		if errors.Is(err, io.EOF) || errors.Is(err, syscall.EINTR) {
			_, err = o.WriteAt(r.Data, r.Offset)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// batch calls aioContext.run with an idle context. It returns false if there is none.
func (o *osFile) batch(opcode uint16, ranges []Range) (done bool) {
	c := aioContexts.get()
	if c == nil {
		return false
	}
	_ = o.raw.Control(func(fd uintptr) { done = c.run(opcode, fd, ranges, o.f.Name()) }) // ReadAt or WriteAt reports a closed file
	if c.id != 0 {
		aioContexts.put(c)
	}
	return done
}

// run reads or writes the ranges, up to aioDepth at a time, and sets the Err of each one that completes. It returns
// false if the kernel did not accept them all. In either case none is in flight when it returns.
func (c *aioContext) run(opcode uint16, fd uintptr, ranges []Range, name string) bool {
	var pinner runtime.Pinner // the kernel holds the addresses between the calls
	defer pinner.Unpin()
	next := 0
	end := len(ranges)
	flying := 0
	for next < end || flying > 0 {
		if n := min(end-next, aioDepth-flying); n > 0 {
			taken := c.submit(opcode, fd, ranges, next, n, &pinner)
			next += taken
			flying += taken
			if taken < n {
				end = next
			}
		}
		least := flying
		if next < end {
			least = aioDepth / 2 // the other half keeps the disk busy
		}
		n, errno := waitingCall(unix.SYS_IO_GETEVENTS, c.id, uintptr(least), aioDepth, uintptr(unsafe.Pointer(&c.events)))
		if errno == syscall.EINTR {
			continue
		}
		if errno != 0 {
			c.destroy()
			return false
		}
		for _, e := range c.events[:n] {
			r := &ranges[e.data]
			r.Err = e.err(opcode, len(r.Data), name)
		}
		flying -= n
	}
	return end == len(ranges)
}

// submit starts n ranges from first on, and returns how many the kernel has accepted.
func (c *aioContext) submit(opcode uint16, fd uintptr, ranges []Range, first, n int, pinner *runtime.Pinner) int {
	for i, r := range ranges[first : first+n] {
		buf := unsafe.SliceData(r.Data)
		pinner.Pin(buf)
		c.blocks[i] = iocb{
			data: uint64(first + i), opcode: opcode,
			fd: uint32(fd), buf: uint64(uintptr(unsafe.Pointer(buf))), bytes: uint64(len(r.Data)), offset: r.Offset,
		}
		c.list[i] = &c.blocks[i]
	}
	taken, errno := waitingCall(unix.SYS_IO_SUBMIT, c.id, uintptr(n), uintptr(unsafe.Pointer(&c.list)), 0)
	if errno != 0 {
		return 0
	}
	return taken
}

// err returns the error of a request for length bytes. It is io.EOF if fewer were transferred.
func (e ioEvent) err(opcode uint16, length int, name string) error {
	switch {
	case e.result < 0 && opcode == aioWrite:
		return pathError("write", name, syscall.Errno(-e.result))
	case e.result < 0:
		return pathError("read", name, syscall.Errno(-e.result))
	case e.result < int64(length):
		return io.EOF
	}
	return nil
}

// destroy waits for the requests in flight and frees the context.
func (c *aioContext) destroy() {
	if _, errno := waitingCall(unix.SYS_IO_DESTROY, c.id, 0, 0, 0); errno != 0 {
		panic("vfs: requests are in flight, and both io_getevents and io_destroy fail: " + errno.Error())
	}
	c.id = 0
}
