package chunkrpc

import (
	"math/bits"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// Buffers of 2^longMin to 2^longMax bytes are aligned for direct I/O, and pooled by size. A shorter one stays with its
// pooled response.
const longMin, longMax = 16, 24

var responses = sync.Pool{New: func() any { return new(chunkwire.Response) }}

// acquire returns an empty response, whose Data and CRCs may have spare capacity.
func acquire() *chunkwire.Response { return responses.Get().(*chunkwire.Response) }

// refuse returns a response that has a status and nothing else.
func refuse(id uint64, status chunkwire.Status) *chunkwire.Response {
	p := acquire()
	p.ID, p.Status = id, status
	return p
}

// release returns a sent or unused response to the pool.
func release(p *chunkwire.Response) {
	data := p.Data[:0]
	crcs := p.CRCs[:0]
	if cap(data) >= 1<<longMin {
		long[bits.Len(uint(cap(data)-1))-longMin].Put(unsafe.SliceData(data))
		data = nil
	}
	*p = chunkwire.Response{Data: data, CRCs: crcs}
	responses.Put(p)
}

// long holds the first bytes of buffers, which unlike slices fit in an interface without an allocation.
var long [longMax - longMin + 1]sync.Pool

// reserve sets the length of p.Data to n, which is at most readMax. The content is undefined.
func reserve(p *chunkwire.Response, n int) {
	switch size := bits.Len(uint(n - 1)); {
	case n <= cap(p.Data):
		p.Data = p.Data[:n]
	case size < longMin:
		p.Data = make([]byte, n)
	default:
		if first, ok := long[size-longMin].Get().(*byte); ok {
			p.Data = unsafe.Slice(first, 1<<size)[:n]
		} else {
			p.Data = vfs.Aligned(1 << size)[:n]
		}
	}
}

// Stats counts requests and their data.
type Stats struct {
	Reads, Writes, Others   atomic.Uint64
	ReadBytes, WrittenBytes atomic.Uint64
	// Damaged counts requests whose data did not match its checksums.
	Damaged atomic.Uint64
}

func (s *Stats) count(r *chunkwire.Request) {
	switch r.Op {
	case chunkwire.Read:
		s.Reads.Add(1)
		s.ReadBytes.Add(uint64(r.Length))
	case chunkwire.Write, chunkwire.Supply:
		s.Writes.Add(1)
		s.WrittenBytes.Add(uint64(len(r.Data)))
	default:
		s.Others.Add(1)
	}
}
