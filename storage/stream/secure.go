package stream

import (
	"bufio"
	"fmt"
	"time"

	"github.com/ashlar-storage/ashlar/storage/socket"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// sealMax is how much is encrypted for one system call, in bytes. It stays in the processor's cache.
const sealMax = 112 << 10

// knownFlags returns the flags that hello and answer may have on a connection.
func knownFlags(nc *trust.Conn) uint32 {
	if nc.Caller.Secure {
		return flagEncrypt
	}
	return 0
}

// wantedFlags returns the flags that this machine wants on a connection.
func wantedFlags(id *trust.Identity, nc *trust.Conn) uint32 {
	if id.State().GetEncryptData() {
		return knownFlags(nc)
	}
	return 0
}

// afterHello makes the stream of a connection whose hello was answered with flags.
func afterHello(nc *trust.Conn, flags uint32, limit int) (*Conn, error) {
	tcp, err := nc.Clear()
	if err != nil {
		return nil, fmt.Errorf("stream: %w", err)
	}
	_ = tcp.SetDeadline(time.Time{}) // an error here comes again in Run
	c, err := newConn(tcp, limit)
	if err != nil {
		return nil, err
	}
	c.closer = nc
	if flags&flagEncrypt != 0 {
		c.cipher = &cipher{tls: nc, in: bufio.NewReaderSize(readerFunc(c.readSocket), readSize)}
		nc.Detach(c.cipher.in)
	}
	return c, nil
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

// cipher encrypts the frames of a stream.
type cipher struct {
	tls *trust.Conn
	// in has records from the socket; recv owns it.
	in *bufio.Reader
	// out has the records for the first plain bytes of the sender's rest. The socket has taken the first sent bytes of
	// out. The goroutine that writes owns these fields.
	out         []byte
	plain, sent int
}

// write makes one system call for the first bytes of pieces. It returns their number once the socket has taken all
// their records, and 0 before. The next call then has the same pieces.
func (c *cipher) write(fd uintptr, pieces [][]byte) (done int, err error) {
	if c.sent == len(c.out) {
		c.sent = 0
		if c.out, c.plain, err = c.tls.Seal(c.out[:0], pieces, sealMax); err != nil {
			return 0, err
		}
	}
	n, err := socket.Write(fd, c.out[c.sent:])
	if err != nil {
		return 0, err
	}
	if c.sent += n; c.sent < len(c.out) {
		return 0, nil
	}
	return c.plain, nil
}
