package stream

import (
	"bufio"
	"fmt"
	"net/netip"
	"time"

	"github.com/ashlar-storage/ashlar/storage/socket"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// sealMax is how many bytes are encrypted per system call. It is small enough to stay in the CPU cache.
const sealMax = 112 << 10

// knownFlags returns the flags that hello and answer may have on a connection.
func knownFlags(nc *trust.Conn) uint32 {
	if nc.Caller.Secure {
		return flagEncrypt
	}
	return 0
}

// wantedFlags returns the flags that this machine wants on a connection.
func wantedFlags(id *trust.Identity, nc *trust.Conn, p Purpose) uint32 {
	if p == RaftSnapshot || id.State().GetEncryptData() && !staysOnMachine(id, nc) {
		return knownFlags(nc)
	}
	return 0
}

// staysOnMachine reports whether the other end has this machine's certificate, and the socket's own address. Through a relay on
// another machine, at least one end sees two addresses. A loopback address does not count, because it may be that of a tunnel.
func staysOnMachine(id *trust.Identity, nc *trust.Conn) bool {
	local, _ := netip.ParseAddrPort(nc.LocalAddr().String()) // it is not valid after an error
	remote, _ := netip.ParseAddrPort(nc.RemoteAddr().String())
	return nc.Caller.Certified() && nc.Caller.ID == id.Machine().ID &&
		local.IsValid() && local.Addr() == remote.Addr() && !local.Addr().IsLoopback()
}

// afterHello creates the stream for a connection whose hello was accepted with a.
func afterHello(nc *trust.Conn, a *answer, limit int) (*Conn, error) {
	tcp, err := nc.Socket()
	if err != nil {
		return nil, fmt.Errorf("stream: %w", err)
	}
	_ = tcp.SetDeadline(time.Time{}) // a failure shows up in Run
	c, err := newConn(tcp, limit)
	if err != nil {
		return nil, err
	}
	c.closer = nc
	c.Version = a.version
	if a.flags&flagEncrypt != 0 {
		size := readSize
		if limit == 0 { // only keepalives arrive
			size = idleReadSize
		}
		c.cipher = &cipher{tls: nc, in: bufio.NewReaderSize(readerFunc(c.readSocket), size)}
		nc.Detach(c.cipher.in)
	}
	return c, nil
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

// cipher encrypts the frames of a stream.
type cipher struct {
	tls *trust.Conn
	// in buffers TLS records from the socket. It is owned by recv.
	in *bufio.Reader
	// out holds the TLS records for the first plain bytes of the sender's rest, and sent is how much of it the socket
	// has accepted. These fields are owned by the writing goroutine.
	out         []byte
	plain, sent int
}

// write makes one system call for the first bytes of pieces. It returns their number once the socket has accepted all
// their records. Until then it returns 0, and must be called again with the same pieces.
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
	c.sent += n
	if c.sent < len(c.out) {
		return 0, nil
	}
	return c.plain, nil
}
