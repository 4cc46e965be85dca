package bulkcodec

import (
	"math/bits"
	"sync"
)

// pooledBits bounds the capacity of a pooled buffer: 4 MiB.
const pooledBits = 22

// Pool is a mem.BufferPool. Unlike those of gRPC, it does not clear a buffer, so a user must overwrite all of it. A
// capacity is a power of two, so the allocator aligns a buffer of a page or more as direct I/O requires. The zero value
// is ready for use.
type Pool struct{ sizes [pooledBits + 1]sync.Pool }

// Get implements mem.BufferPool.
func (p *Pool) Get(length int) *[]byte {
	i := bits.Len(uint(max(length, 1) - 1))
	if i > pooledBits {
		return new(make([]byte, length))
	}
	b, ok := p.sizes[i].Get().(*[]byte)
	if !ok {
		b = new(make([]byte, 1<<i))
	}
	*b = (*b)[:length]
	return b
}

// Put implements mem.BufferPool.
func (p *Pool) Put(b *[]byte) {
	if i := bits.Len(uint(cap(*b))) - 1; i >= 0 && i <= pooledBits {
		p.sizes[i].Put(b)
	}
}
