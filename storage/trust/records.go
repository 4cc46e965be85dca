package trust

import (
	"io"
	"net"
	"sync"
)

// records lies between TLS and its socket. It gives TLS one record at a time. So no byte behind a record is lost when
// the connection goes on in the clear.
type records struct {
	net.Conn
	from io.Reader
	head [5]byte
	have int // bytes of head
	left int // bytes of the record's payload
	// spoke: the other end has sent a record of TLS.
	spoke bool
	// answering is called before each write to the socket; it may be nil.
	answering func()

	mu struct {
		sync.Mutex
		// detached: records are written to memory, and not to the socket. sealing: Seal waits for them there.
		detached, sealing bool
		out               []byte
	}
}

func (r *records) Read(b []byte) (int, error) {
	if r.left == 0 && r.have == len(r.head) {
		r.have = 0
	}
	if r.have < len(r.head) {
		n, err := r.from.Read(b[:min(len(b), len(r.head)-r.have)])
		copy(r.head[r.have:], b[:n])
		if r.have += n; r.have == len(r.head) {
			r.left = int(r.head[3])<<8 | int(r.head[4])
			r.spoke = r.spoke || r.head[0] == handshakeByte
		}
		return n, err
	}
	n, err := r.from.Read(b[:min(len(b), r.left)])
	r.left -= n
	return n, err
}

func (r *records) Write(b []byte) (int, error) {
	r.mu.Lock()
	if !r.mu.detached {
		r.mu.Unlock()
		if r.answering != nil {
			r.answering()
		}
		return r.Conn.Write(b)
	}
	defer r.mu.Unlock()
	if !r.mu.sealing { // an alert after a bad record
		return 0, net.ErrClosed
	}
	r.mu.out = append(r.mu.out, b...)
	return len(b), nil
}

// swap replaces the memory that records are written to, and returns the memory before.
func (r *records) swap(out []byte, sealing bool) []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.detached, r.mu.sealing = true, sealing
	r.mu.out, out = out, r.mu.out
	return out
}

// Detach leaves the socket of a secure connection to the caller. From now on Read decrypts the bytes of from, and Seal
// takes the place of Write. TLS alone would make a system call for each 16 KiB.
func (c *Conn) Detach(from io.Reader) {
	c.records.from = from
	c.records.swap(nil, false)
}

// Seal encrypts the first bytes of pieces, up to most, and appends the records to dst. It returns the number of bytes
// that it took. One goroutine at a time calls it.
func (c *Conn) Seal(dst []byte, pieces [][]byte, most int) (records []byte, took int, err error) {
	c.records.swap(dst, true)
	for _, p := range pieces {
		var n int
		n, err = c.Write(p[:min(len(p), most-took)])
		if took += n; err != nil || took == most {
			break
		}
	}
	return c.records.swap(nil, false), took, err
}
