//go:build linux

package vfs

import (
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// deviceQueueMin is the number of requests that Linux queues for a SATA disk. With more in flight, io_submit may well wait.
const deviceQueueMin = 64

// aioQueue is the ReadQueue of OS. While reads are in flight, Collect waits in the runtime's poller, as a durable write does.
type aioQueue struct {
	file  *osFile
	id    uintptr
	event *pollEvent
	// submitted wakes Collect after each submission. Close closes it.
	submitted chan struct{}
	mu        struct {
		sync.Mutex
		// reads has the reads in flight by their tags, which keeps their buffers alive.
		reads [QueueDepth]QueuedRead
		// inFlight is raised after a submission, so it may be negative for a moment.
		inFlight int
	}

	// Owned by Submit.
	blocks [QueueDepth]iocb
	list   [QueueDepth]*iocb

	// Owned by Collect.
	events [QueueDepth]ioEvent
	ended  [QueueDepth]QueuedRead
}

// suitsQueue reports whether direct reads in a queue are faster than reads through the page cache. Other file systems than ext4
// and XFS may refuse RWF_NOWAIT, or read within io_submit. If a miss of ReadCached starts a read, the disk would read each
// block twice.
func (o *osFile) suitsQueue() (ok bool) {
	_ = o.raw.Control(func(fd uintptr) { _, ok = cachedPages(fd, 0, pageSize) }) // a closed file has no queue
	return (ok || !noWaitReads(kernelRelease())) && o.direct && o.onExt4OrXFS()
}

// NewReadQueue implements QueueReader.
func (o *osFile) NewReadQueue() ReadQueue {
	if !o.suitsQueue() {
		return nil
	}
	q := &aioQueue{file: o, event: newPollEvent(), submitted: make(chan struct{}, 1)}
	if q.event == nil {
		return nil
	}
	if _, _, errno := syscall.Syscall(unix.SYS_IO_SETUP, QueueDepth, uintptr(unsafe.Pointer(&q.id)), 0); errno != 0 {
		q.event.close()
		return nil
	}
	return q
}

func (q *aioQueue) Submit(reads []QueuedRead) (taken int) {
	q.mu.Lock()
	for _, r := range reads {
		q.mu.reads[r.Tag] = r
	}
	deep := q.mu.inFlight+len(reads) > deviceQueueMin
	q.mu.Unlock()

	_ = q.file.raw.Control(func(fd uintptr) { taken = q.submit(fd, reads, deep) }) // a closed file takes none

	q.mu.Lock()
	for _, r := range reads[taken:] {
		q.mu.reads[r.Tag] = QueuedRead{}
	}
	q.mu.inFlight += taken
	q.mu.Unlock()
	wait.Signal(q.submitted)
	return taken
}

// submit returns how many reads the kernel has accepted. If the queue is deep, it releases its processor. Otherwise it seldom
// waits, and the runtime's monitor then takes the processor away.
func (q *aioQueue) submit(fd uintptr, reads []QueuedRead, deep bool) int {
	for i, r := range reads {
		q.blocks[i] = iocb{
			data: uint64(r.Tag), opcode: aioRead, rwFlags: unix.RWF_NOWAIT, flags: aioSignalEvent, eventFD: q.event.fd,
			fd: uint32(fd), buf: uint64(uintptr(unsafe.Pointer(unsafe.SliceData(r.Data)))), bytes: uint64(len(r.Data)), offset: r.Offset,
		}
		q.list[i] = &q.blocks[i]
	}
	if deep {
		n, _ := waitingCall(unix.SYS_IO_SUBMIT, q.id, uintptr(len(reads)), uintptr(unsafe.Pointer(&q.list)), 0)
		return max(n, 0) // -1 is an error
	}
	n, _, _ := syscall.Syscall(unix.SYS_IO_SUBMIT, q.id, uintptr(len(reads)), uintptr(unsafe.Pointer(&q.list)))
	return max(int(n), 0)
}

func (q *aioQueue) Collect(done func([]QueuedRead)) {
	step := func(uintptr) bool {
		ended, idle := q.takeEnded()
		if len(ended) > 0 {
			done(ended)
			clear(ended)
		}
		return idle
	}
	for range q.submitted {
		_ = q.event.raw.Read(step) // cannot fail: the event is open and has no deadline
	}
	_, _ = waitingCall(unix.SYS_IO_DESTROY, q.id, 0, 0, 0) // nothing is in flight
	q.event.close()
}

// takeEnded returns the reads that have ended since the last call, and whether no other is in flight.
func (q *aioQueue) takeEnded() (ended []QueuedRead, idle bool) {
	var now unix.Timespec
	n, _, errno := syscall.RawSyscall6(unix.SYS_IO_GETEVENTS, q.id, 0, QueueDepth, uintptr(unsafe.Pointer(&q.events)), uintptr(unsafe.Pointer(&now)), 0)
	if errno != 0 { // EINTR, which means that none had ended
		n = 0
	}

	q.mu.Lock()
	defer q.mu.Unlock()
	for i, e := range q.events[:n] {
		r := &q.mu.reads[e.data]
		r.Err = e.err(aioRead, len(r.Data), q.file.f.Name())
		q.ended[i], *r = *r, QueuedRead{}
	}
	q.mu.inFlight -= int(n)
	return q.ended[:n], q.mu.inFlight <= 0
}

func (q *aioQueue) Close() { close(q.submitted) }
