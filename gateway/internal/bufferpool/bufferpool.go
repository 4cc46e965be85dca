// Package bufferpool provides reference-counted data buffers to all sessions of a gateway, within one memory limit.
package bufferpool

import (
	"errors"
	"fmt"
	"math/bits"
	"sync"
	"sync/atomic"
)

// Buffer size classes: the powers of two from SizeMin to SizeMax.
const (
	minShift = 12 // 4 KiB
	maxShift = 24 // 16 MiB
	classes  = maxShift - minShift + 1

	// SizeMin is the size of the smallest buffer, in bytes.
	SizeMin = 1 << minShift
	// SizeMax is the size of the largest buffer, in bytes.
	SizeMax = 1 << maxShift
)

// Pool is the memory for the data of all sessions of a gateway. It limits the buffers in use. Free buffers are left to
// the garbage collector.
//
// Up to three quarters of the limit can be reserved by sessions, for unsolicited data and for the same amount of read
// data. AcquireReserved draws on a reservation and never fails. Each session starts with a small base reservation (see
// ReserveBases) and extends it as needed.
//
// The unreserved memory is shared. It serves allocations that the gateway can postpone, before it solicits data (R2T)
// or reads from a backend. TryAcquire fails at the limit, and Await queues for memory in FIFO order.
//
// A Pool is safe for concurrent use. Below the limit, acquiring a buffer takes no lock.
type Pool struct {
	limit    int64
	used     atomic.Int64 // reserved bytes plus shared bytes in use
	reserved atomic.Int64 // the reserved part of used, at most reservable
	bases    bases
	free     [classes]sync.Pool

	waiting atomic.Int32 // len(mu.queue), readable without the lock
	mu      struct {
		sync.Mutex
		queue []*Waiter
	}
}

// ErrLimit means that a reservation does not fit in the remaining memory.
var ErrLimit = errors.New("the gateway has no memory for another session")

// New returns a pool that hands out at most limit bytes at a time, counted in whole size classes.
func New(limit int64) *Pool {
	p := &Pool{limit: limit}
	p.bases.spare = p.unreserved()
	return p
}

// Used returns the bytes that sessions have reserved or acquired, and the limit.
func (p *Pool) Used() (used, limit int64) { return p.used.Load() - p.unused(), p.limit }

// Free returns the bytes that are neither reserved nor acquired.
func (p *Pool) Free() int64 { return p.limit - p.used.Load() }

// Waiting returns the number of sessions that are waiting for memory.
func (p *Pool) Waiting() int { return int(p.waiting.Load()) }

// classOf returns the size class for n bytes, 1 to SizeMax.
func classOf(n int) int {
	if n <= 1<<minShift {
		return 0
	}
	return bits.Len(uint(n-1)) - minShift
}

// Size returns the size of the buffer that holds n bytes.
func Size(n int) int64 { return 1 << (classOf(n) + minShift) }

// charge counts n bytes against the limit and reports whether they fit.
func (p *Pool) charge(n int64) bool {
	if p.used.Add(n) <= p.limit {
		return true
	}
	p.used.Add(-n)
	return false
}

// Refund returns n bytes of shared memory and serves the waiters. Buffer.Release calls it. Other callers use it for
// buffers whose holders are gone.
func (p *Pool) Refund(n int64) {
	p.used.Add(-n)
	if p.waiting.Load() > 0 {
		p.serve()
	}
}

// Reserve reserves n bytes or returns ErrLimit. A quarter of the limit cannot be reserved. It stays shared, so that
// existing sessions can make progress.
func (p *Pool) Reserve(n int64) error {
	if p.reserved.Add(n) > p.reservable() || !p.charge(n) {
		p.reserved.Add(-n)
		return ErrLimit
	}
	return nil
}

// Unreserve releases n reserved bytes.
func (p *Pool) Unreserve(n int64) {
	p.reserved.Add(-n)
	p.Refund(n)
}

// TryAcquire returns a shared buffer of n bytes, 1 to SizeMax, with one reference. It returns nil if the limit is
// reached or other sessions are waiting. The buffer is not zeroed.
func (p *Pool) TryAcquire(n int) *Buffer {
	if p.waiting.Load() > 0 || !p.charge(Size(n)) {
		return nil
	}
	return p.take(n, true)
}

// AcquireReserved is like TryAcquire for memory that the caller has reserved. It checks no limit and never fails.
func (p *Pool) AcquireReserved(n int) *Buffer { return p.take(n, false) }

// take reuses a buffer of the size class, or allocates one.
func (p *Pool) take(n int, charged bool) *Buffer {
	if n < 1 || n > SizeMax {
		panic(fmt.Sprintf("bufferpool: invalid buffer size %d", n))
	}
	c := classOf(n)
	b, _ := p.free[c].Get().(*Buffer)
	if b == nil {
		b = &Buffer{pool: p, class: uint8(c), mem: make([]byte, 1<<(c+minShift))}
	}
	b.charged = charged
	b.len = n
	if !b.refs.CompareAndSwap(0, 1) {
		panic("bufferpool: acquired a buffer that is in use")
	}
	return b
}

// Waiter is a session's entry in the queue for memory. The zero value is ready to use once Wake is set.
type Waiter struct {
	// Wake is called once when the memory has been granted. It runs on the goroutine that released memory, with no lock
	// of the pool held. It must not block or call into a Session.
	Wake func()

	need  int
	state waiterState // guarded by Pool.mu
}

// waiterState is the state of a Waiter.
type waiterState uint8

const (
	waiterIdle waiterState = iota
	waiterQueued
	waiterGranted
)

// Await queues w for n bytes. Once they are available they are set aside for w and Wake is called, possibly before
// Await returns.
func (p *Pool) Await(w *Waiter, n int) {
	p.mu.Lock()
	if w.state != waiterIdle {
		p.mu.Unlock()
		panic("bufferpool: waiter queued twice")
	}
	w.need = n
	w.state = waiterQueued
	p.mu.queue = append(p.mu.queue, w)
	p.waiting.Store(int32(len(p.mu.queue)))
	p.mu.Unlock()
	p.serve()
}

// Granted returns the buffer that w was waiting for, or nil if it has not been granted yet.
func (p *Pool) Granted(w *Waiter) *Buffer {
	p.mu.Lock()
	defer p.mu.Unlock()
	if w.state != waiterGranted {
		return nil
	}
	w.state = waiterIdle
	return p.take(w.need, true)
}

// Withdraw cancels the wait of w and releases any memory that it was granted. It does nothing if w is not waiting.
func (p *Pool) Withdraw(w *Waiter) {
	p.mu.Lock()
	was := w.state
	w.state = waiterIdle
	for i, q := range p.mu.queue {
		if q == w {
			p.mu.queue = append(p.mu.queue[:i], p.mu.queue[i+1:]...)
			p.waiting.Store(int32(len(p.mu.queue)))
			break
		}
	}
	p.mu.Unlock()
	switch was {
	case waiterGranted:
		p.Refund(Size(w.need))
	case waiterQueued:
		p.serve()
	}
}

// serve grants memory to the head of the queue as long as there is enough.
func (p *Pool) serve() {
	for {
		p.mu.Lock()
		if len(p.mu.queue) == 0 || !p.charge(Size(p.mu.queue[0].need)) {
			p.mu.Unlock()
			return
		}
		w := p.mu.queue[0]
		p.mu.queue = append(p.mu.queue[:0], p.mu.queue[1:]...)
		p.waiting.Store(int32(len(p.mu.queue)))
		w.state = waiterGranted
		p.mu.Unlock()
		w.Wake()
	}
}

// Buffer is reference-counted memory from a Pool. Any holder of a reference may read it. There is one writer at a time:
// the connection's reader while data arrives, or the task's goroutine during a backend read.
type Buffer struct {
	refs    atomic.Int32
	pool    *Pool
	class   uint8
	charged bool
	len     int
	mem     []byte
}

// Bytes returns the buffer's content, which is valid until the caller releases its reference.
func (b *Buffer) Bytes() []byte { return b.mem[:b.len:b.len] }

// Len returns the length of Bytes.
func (b *Buffer) Len() int { return b.len }

// Charged returns the bytes of shared memory that the buffer uses: 0 if it comes from a reservation.
func (b *Buffer) Charged() int64 {
	if b.charged {
		return int64(len(b.mem))
	}
	return 0
}

// Retain adds a reference. It panics if there is none.
func (b *Buffer) Retain() *Buffer {
	if b.refs.Add(1) <= 1 {
		panic("bufferpool: retained a buffer that is free")
	}
	return b
}

// Release drops a reference, and the last one frees the buffer. It panics if there is none, and does nothing if b is
// nil.
func (b *Buffer) Release() {
	if b == nil {
		return
	}
	n := b.refs.Add(-1)
	if n > 0 {
		return
	}
	if n < 0 {
		panic("bufferpool: released a buffer too often")
	}
	if poison {
		b.mem[0] = poisonByte
		for n := 1; n < len(b.mem); n *= 2 {
			copy(b.mem[n:], b.mem[:n])
		}
	}
	size := int64(len(b.mem))
	charged := b.charged
	pool := b.pool
	pool.free[b.class].Put(b)
	if charged {
		pool.Refund(size)
	}
}

// poisonByte fills free buffers in builds with the tag invariants.
const poisonByte = 0xdb
