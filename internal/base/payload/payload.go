// Package payload pools the buffers of large reads and writes, which several goroutines share.
//
// A buffer returns to the pool when its last reference is released. Releasing is optional: a holder that cannot prove
// that it has finished reading keeps its reference, and the garbage collector frees the buffer. A dropped message or a
// stopped goroutine therefore needs no cleanup.
//
// With the build tag invariants, a buffer is overwritten when it returns to the pool, so that tests notice a reader
// without a reference.
package payload

import (
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"
)

// Align is the alignment that direct I/O requires, in bytes.
const Align = 4096

// Buffer is memory with a reference count. Retain and Release may be called from any goroutine.
type Buffer struct {
	mem  []byte
	pool *sync.Pool // nil for a buffer that is too large to pool
	refs atomic.Int32
}

// The pooled buffers hold 64 KiB to 16 MiB of data, in four steps per power of two.
const (
	pooledMin = 64 << 10
	pooledMax = 16 << 20
)

// sizes are the capacities of the pooled buffers, ascending. Each exceeds its amount of data by enough for headers,
// checksums and alignment.
var (
	sizes = func() (all []int) {
		for power := pooledMin; power <= pooledMax; power *= 2 {
			for n := power; n < 2*power && n <= pooledMax; n += power / 4 {
				all = append(all, n+max(2*Align, n/128))
			}
		}
		return all
	}()
	pools = make([]sync.Pool, len(sizes))
)

// headroom returns the free space before n bytes. It fits a header and one checksum for each block.
func headroom(n int) int { return 128 + n/1024 }

// New returns a buffer with one reference, and n bytes of it, of which the one at index at is aligned. The bytes are
// not zeroed.
func New(n, at int) (*Buffer, []byte) {
	head := headroom(n)
	size := head + n + Align - 1
	var b *Buffer
	if i, _ := slices.BinarySearch(sizes, size); i == len(sizes) {
		b = &Buffer{mem: make([]byte, size)}
	} else if b, _ = pools[i].Get().(*Buffer); b == nil {
		b = &Buffer{mem: make([]byte, sizes[i]), pool: &pools[i]}
	}
	b.refs.Store(1)
	head += int(-(address(b.mem) + uintptr(head+at)) % Align)
	return b, b.mem[head : head+n : head+n]
}

func address(p []byte) uintptr { return uintptr(unsafe.Pointer(unsafe.SliceData(p))) }

// Widen returns p with the head bytes before it. It returns nil if they are not all in the buffer, or if b is nil.
func (b *Buffer) Widen(p []byte, head int) []byte {
	if b == nil {
		return nil
	}
	at := address(p) - address(b.mem) // wraps around if p is before the buffer
	if at < uintptr(head) || at > uintptr(len(b.mem)) || len(p) > len(b.mem)-int(at) {
		return nil
	}
	end := int(at) + len(p)
	return b.mem[int(at)-head : end : end]
}

// Retain adds a reference and returns b. The caller must have a reference, or borrow one.
func (b *Buffer) Retain() *Buffer {
	if b.refs.Add(1) < 2 {
		panic("payload: a free buffer was retained")
	}
	return b
}

// Refs returns the number of references.
func (b *Buffer) Refs() int { return int(b.refs.Load()) }

// Release gives up a reference. It does nothing if b is nil.
func (b *Buffer) Release() {
	if b == nil {
		return
	}
	switch n := b.refs.Add(-1); {
	case n < 0:
		panic("payload: a free buffer was released")
	case n == 0 && b.pool != nil:
		poison(b.mem)
		b.pool.Put(b)
	}
}

// Release gives up one reference to each of the buffers.
func Release(all []*Buffer) {
	for _, b := range all {
		b.Release()
	}
}
