package chunkrpc

import (
	"sync"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
)

const (
	// keepData is the largest buffer that a pooled response retains, in bytes.
	keepData = 256 << 10
	// keepLong is the size of the pooled buffers for larger responses, in bytes.
	keepLong = 1 << 20
)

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
	data, crcs := p.Data, p.CRCs
	*p = chunkwire.Response{}
	switch {
	case cap(data) <= keepData:
		p.Data, p.CRCs = data[:0], crcs[:0]
	case cap(data) == keepLong:
		long.Put((*[keepLong]byte)(data[:keepLong]))
		p.CRCs = crcs[:0]
	}
	responses.Put(p)
}

var long = sync.Pool{New: func() any { return new([keepLong]byte) }}

// reserve sets the length of p.Data to n. The content is undefined.
func reserve(p *chunkwire.Response, n int) {
	switch {
	case n <= cap(p.Data):
		p.Data = p.Data[:n]
	case n > keepData && n <= keepLong:
		p.Data = long.Get().(*[keepLong]byte)[:n]
	default:
		p.Data = make([]byte, n)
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
	case chunkwire.Write:
		s.Writes.Add(1)
		s.WrittenBytes.Add(uint64(len(r.Data)))
	default:
		s.Others.Add(1)
	}
}
