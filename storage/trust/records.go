package trust

import (
	"io"
	"net"
	"sync"
)

// records sits between TLS and its socket, and passes TLS one record at a time. TLS thus never reads ahead, and no
// bytes are lost when the connection switches to plaintext.
type records struct {
	net.Conn
	from     io.Reader
	head     [5]byte
	have     int // bytes of head
	left     int // bytes of the record's payload
	received uint64
	// spoke is set once the peer has sent a TLS record.
	spoke bool
	// answering is called before each write to the socket; it may be nil.
	answering func()

	mu struct {
		sync.Mutex
		// detached means that a recordCipher has taken over.
		detached bool
		sent     uint64
		// gathered receives the records of a large write of a batchedConn. It is nil between such writes.
		gathered *[]byte
	}
}

func (r *records) Read(b []byte) (int, error) {
	if r.left == 0 && r.have == len(r.head) {
		r.have = 0
	}
	if r.have < len(r.head) {
		n, err := r.from.Read(b[:min(len(b), len(r.head)-r.have)])
		copy(r.head[r.have:], b[:n])
		r.have += n
		if r.have == len(r.head) {
			r.left = int(r.head[3])<<8 | int(r.head[4])
			if r.head[0] == applicationData { // TLS skips a change_cipher_spec record, which anyone can insert
				r.received++
			}
			r.spoke = r.spoke || r.head[0] == handshakeByte
		}
		return n, err
	}
	n, err := r.from.Read(b[:min(len(b), r.left)])
	r.left -= n
	return n, err
}

// Write gets one record at a time after the handshake.
func (r *records) Write(b []byte) (int, error) {
	r.mu.Lock()
	r.mu.sent++
	if to := r.mu.gathered; to != nil {
		defer r.mu.Unlock()
		*to = append(*to, b...)
		return len(b), nil
	}
	detached := r.mu.detached
	r.mu.Unlock()
	if detached { // its nonce is no longer TLS's to use
		return 0, net.ErrClosed
	}
	if r.answering != nil {
		r.answering()
	}
	return r.Conn.Write(b)
}

// established starts the counts of records anew, as TLS does at the end of its handshake.
func (r *records) established() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.sent, r.received = 0, 0
}

// detach lets TLS write nothing more, and returns the counts of records.
func (r *records) detach() (sent, received uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.detached = true
	return r.mu.sent, r.received
}
