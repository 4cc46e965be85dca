package wire

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"syscall"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/network"
)

// TimeoutDefault is the default timeout of each wait for the target.
const TimeoutDefault = 5 * time.Second

// dataMax is the default of Conn.RecvMax.
const dataMax = 1 << 24

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ErrQuiet means that the target sent nothing before the timeout.
var ErrQuiet = errors.New("no response from the target")

// ErrHungUp means that the target closed the connection.
var ErrHungUp = errors.New("the target closed the connection")

// Conn is one connection. Send and Recv may be used by one goroutine each.
type Conn struct {
	// HeaderDigest and DataDigest enable the CRC32C digests.
	HeaderDigest, DataDigest bool
	// CorruptHeaderDigest and CorruptDataDigest damage the digest of the next PDU.
	CorruptHeaderDigest, CorruptDataDigest bool
	// Timeout applies to each send and receive.
	Timeout time.Duration
	// RecvMax, if not 0, is the longest data segment that Recv accepts, in bytes.
	RecvMax int
	// AnyPadding accepts padding that is not zero.
	AnyPadding bool

	nc   net.Conn
	r    *bufio.Reader
	into []byte // if not nil, receives the data of Data-In PDUs at their offsets
}

// Dial connects to HOST:PORT.
func Dial(ctx context.Context, address string) (*Conn, error) { return DialFrom(ctx, nil, address) }

// DialFrom connects from the given local address, or from any if it is nil.
func DialFrom(ctx context.Context, from net.IP, address string) (*Conn, error) {
	d := net.Dialer{Timeout: TimeoutDefault}
	if from != nil {
		d.LocalAddr = &net.TCPAddr{IP: from}
	}
	nc, err := network.Dial(ctx, &d, address)
	if err != nil {
		return nil, err
	}
	return &Conn{Timeout: TimeoutDefault, nc: nc, r: bufio.NewReaderSize(nc, 64<<10)}, nil
}

// Close closes the connection without a logout.
func (c *Conn) Close() { _ = c.nc.Close() }

// Reset closes the connection so that the target gets a TCP RST.
func (c *Conn) Reset() {
	if t, ok := c.nc.(network.Conn); ok {
		_ = t.SetLinger(0)
	}
	_ = c.nc.Close()
}

// CloseWrite closes the sending side.
func (c *Conn) CloseWrite() {
	if t, ok := c.nc.(network.Conn); ok {
		_ = t.CloseWrite()
	}
}

// pad returns the number of zero bytes that follow a data segment of n bytes.
func pad(n int) int { return -n & 3 }

// encode appends the wire format of a PDU.
func (c *Conn) encode(b []byte, p *PDU) []byte {
	h := p.BHS
	if !p.Raw {
		h[4] = byte(len(p.AHS) / 4)
		h[5], h[6], h[7] = byte(len(p.Data)>>16), byte(len(p.Data)>>8), byte(len(p.Data))
	}
	at := len(b)
	b = append(append(b, h[:]...), p.AHS...)
	if c.HeaderDigest {
		b = c.digest(b, at, &c.CorruptHeaderDigest)
	}
	if len(p.Data) == 0 {
		return b
	}
	at = len(b)
	b = append(b, p.Data...)
	b = append(b, make([]byte, pad(len(p.Data)))...)
	if c.DataDigest {
		b = c.digest(b, at, &c.CorruptDataDigest)
	}
	return b
}

// digest appends the CRC32C of b[at:], least significant byte first (RFC 7143 section 13.1).
func (c *Conn) digest(b []byte, at int, corrupt *bool) []byte {
	sum := crc32.Checksum(b[at:], castagnoli)
	if *corrupt {
		sum = ^sum
		*corrupt = false
	}
	return binary.LittleEndian.AppendUint32(b, sum)
}

// Send sends PDUs in a single write.
func (c *Conn) Send(ps ...PDU) error {
	var b []byte
	for i := range ps {
		b = c.encode(b, &ps[i])
	}
	return c.SendBytes(b)
}

// SendBytes sends raw bytes.
func (c *Conn) SendBytes(b []byte) error {
	if err := c.nc.SetWriteDeadline(time.Now().Add(c.Timeout)); err != nil {
		return hungUp(err)
	}
	_, err := c.nc.Write(b)
	return hungUp(err)
}

// hungUp turns the error of a lost connection into ErrHungUp, and that of a deadline into ErrQuiet.
func hungUp(err error) error {
	var ne net.Error
	switch {
	case err == nil:
		return nil
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		return fmt.Errorf("%w: %w", ErrHungUp, err)
	case errors.As(err, &ne) && ne.Timeout():
		return fmt.Errorf("%w: %w", ErrQuiet, err)
	}
	return err
}

// DigestError reports a PDU from the target with a wrong digest.
type DigestError struct{ What string }

func (e *DigestError) Error() string { return "wrong " + e.What + " digest from the target" }

// PaddingError reports a PDU from the target with non-zero padding.
type PaddingError struct{ Pad []byte }

func (e *PaddingError) Error() string { return fmt.Sprintf("padding % x from the target", e.Pad) }

// Recv waits up to Timeout for the next PDU.
func (c *Conn) Recv() (PDU, error) { return c.RecvWithin(c.Timeout) }

// RecvWithin waits up to d for the next PDU. It returns ErrQuiet on timeout, and ErrHungUp if the connection is closed.
func (c *Conn) RecvWithin(d time.Duration) (PDU, error) {
	var p PDU
	if err := c.nc.SetReadDeadline(time.Now().Add(d)); err != nil {
		return p, hungUp(err)
	}
	p, err := c.recv()
	return p, hungUp(err)
}

func (c *Conn) recv() (PDU, error) {
	var p PDU
	if _, err := io.ReadFull(c.r, p.BHS[:]); err != nil {
		return p, err
	}
	n := p.DataLen()
	if n > cmp.Or(c.RecvMax, dataMax) {
		return p, fmt.Errorf("data segment of %d bytes", n)
	}
	p.AHS = make([]byte, int(p.BHS[4])*4)
	if _, err := io.ReadFull(c.r, p.AHS); err != nil {
		return p, err
	}
	if c.HeaderDigest {
		if err := c.checkDigest("header", append(p.BHS[:], p.AHS...)); err != nil {
			return p, err
		}
	}
	if n == 0 {
		return p, nil
	}
	return p, c.recvData(&p, n)
}

// recvData receives a data segment of n bytes, with its padding and digest.
func (c *Conn) recvData(p *PDU, n int) error {
	switch at := int64(p.U32(40)); {
	case c.into == nil || p.Opcode() != OpDataIn:
		p.Data = make([]byte, n)
	case at+int64(n) > int64(len(c.into)):
		return fmt.Errorf("data-in of %d bytes at offset %d, where %d bytes were expected", n, at, len(c.into))
	default:
		p.Data = c.into[at:][:n:n]
	}
	if _, err := io.ReadFull(c.r, p.Data); err != nil {
		return err
	}
	padding := make([]byte, pad(n))
	if _, err := io.ReadFull(c.r, padding); err != nil {
		return err
	}
	for _, z := range padding {
		if z != 0 && !c.AnyPadding {
			return &PaddingError{padding}
		}
	}
	if c.DataDigest {
		return c.checkDigest("data", append(p.Data, padding...))
	}
	return nil
}

func (c *Conn) checkDigest(what string, b []byte) error {
	var sum [4]byte
	if _, err := io.ReadFull(c.r, sum[:]); err != nil {
		return err
	}
	if binary.LittleEndian.Uint32(sum[:]) != crc32.Checksum(b, castagnoli) {
		return &DigestError{what}
	}
	return nil
}
