package stream

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/socket"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

const (
	// readSize is the size of the buffer that frames are read into, in bytes. A longer frame has its own buffer, which
	// is kept for the next long frame up to keepMax.
	readSize = 128 << 10
	keepMax  = 2<<20 + vfs.DirectAlign
	// growMin is how much a long frame's buffer has at first, in bytes; it is doubled when that has come in.
	growMin = 2 << 20
)

// ErrClosed is the error of a stream that was closed here.
var ErrClosed = errors.New("stream: the stream is closed")

// errLate ends a stream whose batches may have waited for too long; see Service.LateMax.
var errLate = errors.New("stream: what is in the socket may have waited for too long: send again")

// errSilent ends a stream whose other end is silent.
var errSilent = fmt.Errorf("stream: the other end was silent for %v", silentTicks*tick)

// EndError is the error of a stream that the other end ended, with the reason that it gave.
type EndError struct{ Reason string }

func (e *EndError) Error() string { return "stream: ended by the other end: " + e.Reason }

// Conn is one end of a stream. Run serves it; Flush, Wake and Close are for any goroutine.
type Conn struct {
	// From is the chunkserver at the other end, if it is one and dialled.
	From layout.ChunkserverID
	// Version is that of the protocol, on the side that dialled.
	Version uint8
	// Gate checks the operations of a stream with the purpose Chunk, on the server's side.
	Gate trust.Gate

	closer io.Closer // closes nc
	cipher *cipher   // nil: frames are in the clear
	nc     *net.TCPConn
	raw    syscall.RawConn
	max    int           // payload that is accepted, in bytes
	late   time.Duration // the longest that a batch may have waited; 0: no limit

	// in is owned by recv.
	in struct {
		buf        []byte
		start, end int // bytes that were read and not returned
		long       []byte
		lies       bool   // the payload that was returned last is in long
		apart      []span // space for the spans of a frame
		// step is readStep, for raw.Read. into is its buffer; n and err are its result.
		step func(fd uintptr) bool
		into []byte
		n    int
		err  error
		// read is when the last read returned. gap is the time since the read before it, which emptied the socket. wait
		// is the longest gap of the reads that brought the present frame.
		read, gap, wait time.Duration
	}
	// reads is odd while recv waits for the other end.
	reads atomic.Uint64
	// silent is the number of ticks for which the other end has been silent.
	silent atomic.Int32
	ended  atomic.Pointer[error]
	sender sender
}

func newConn(nc *net.TCPConn, limit int) (*Conn, error) {
	raw, err := nc.SyscallConn()
	if err != nil {
		return nil, fmt.Errorf("stream: %w", err)
	}
	c := &Conn{closer: nc, nc: nc, raw: raw, max: limit}
	c.in.read = ticks.Now()
	c.in.step = c.readStep
	c.sender.init(c)
	return c, nil
}

// Close ends the stream at once. It may be called again.
func (c *Conn) Close() { c.fail(ErrClosed) }

// fail ends the stream. The first error counts. If the other end is silent, the kernel also drops the unsent data. That
// data would arrive when the network works again, long after its sender has given it up.
func (c *Conn) fail(err error) {
	if c.ended.CompareAndSwap(nil, &err) {
		if errors.Is(err, errSilent) {
			_ = c.nc.SetLinger(0) // of no effect on a socket that is broken
		}
		_ = c.closer.Close() // nothing is lost with it
	}
}

// failure returns the error that ended the stream, in place of err, which followed from it.
func (c *Conn) failure(err error) error {
	if e := c.ended.Load(); e != nil {
		return *e
	}
	return err
}

// Run calls take for each incoming batch and sends the batches of source. A batch is borrowed until take returns. Run
// returns when ctx ends or the stream does, with the error of take or of the stream. That is *EndError when the other
// end gave a reason, and io.EOF when it gave none. The stream is closed then, and source is not used any more.
//
// When ctx ends no further batch is taken, and a take that waits returns the error of ctx. Then settle, if not nil,
// waits for a bounded time until all taken batches are answered. Waiting batches are sent before the stream is closed,
// and so is any other error of take.
func (c *Conn) Run(ctx context.Context, source Source, take func([]byte) error, settle func()) error {
	sctx, cancel := context.WithCancelCause(context.Background())
	defer context.AfterFunc(ctx, func() { _ = c.nc.SetReadDeadline(time.Unix(1, 0)) })() // recv returns
	sent := make(chan struct{})
	go func() { // Run waits for it
		defer close(sent)
		c.send(sctx, source)
	}()
	err := c.takeAll(take)
	if end := ctx.Err(); end != nil && (errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, end)) {
		if settle != nil {
			settle()
		}
		err = nil
	}
	cancel(err)
	<-sent
	if err == nil {
		err = context.Cause(ctx)
	}
	return err
}

func (c *Conn) takeAll(take func([]byte) error) error {
	for {
		b, err := c.recv()
		if err != nil {
			return err
		}
		if err := take(b); err != nil {
			return err
		}
	}
}

// recv returns the next batch, which is borrowed until the next call. Its error is final: one of Run's, or ErrFrame for
// an invalid frame.
func (c *Conn) recv() ([]byte, error) {
	for {
		h, payload, err := c.next()
		if err != nil {
			return nil, c.failure(err)
		}
		switch h.kind() {
		case kindBatch:
			if c.late > 0 && c.in.wait+ticks.Now()-c.in.read > c.late {
				return nil, errLate
			}
			return payload, nil
		case kindEnd:
			return nil, &EndError{readable(payload)}
		}
	}
}

// next reads a frame.
func (c *Conn) next() (h header, payload []byte, err error) {
	in := &c.in
	if in.lies = false; cap(in.long) > keepMax {
		in.long = nil
	}
	in.wait = in.gap
	if in.start == in.end {
		in.start, in.end, in.wait = 0, 0, 0
	}
	if err := c.fill(headerSize); err != nil {
		return h, nil, err
	}
	h = header(in.buf[in.start:])
	n, err := h.check(c.max)
	if err != nil {
		return h, nil, err
	}
	in.start += headerSize
	if payload, err = c.payload(&h, n); errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return h, payload, err
}

// payload reads the n bytes after a header and compares their checksum.
func (c *Conn) payload(h *header, n int) ([]byte, error) {
	in := &c.in
	table := spanSize * h.apart()
	if n < table {
		return nil, fmt.Errorf("%w: %d bytes with %d spans", ErrFrame, n, h.apart())
	}
	if err := c.fill(table); err != nil {
		return nil, err
	}
	n -= table
	sum := checksum{crc: crc32.Update(crc32.Checksum(h[:8], castagnoli), castagnoli, in.buf[in.start:in.start+table])}
	apart, err := spans(in.buf[in.start:in.start+table], n, in.apart)
	if in.apart = apart; err != nil {
		return nil, err
	}
	in.start += table
	var b []byte
	if n > readSize {
		b, err = c.nextLong(n)
	} else if err = c.fill(n); err == nil {
		b = in.buf[in.start : in.start+n : in.start+n]
		in.start += n
	}
	if err != nil {
		return nil, err
	}
	sum.apart = apart
	if sum.add(b); sum.crc != le.Uint32(h[8:]) {
		return nil, fmt.Errorf("%w: its checksum does not fit", ErrFrame)
	}
	return b, nil
}

// Keep leaves the batch to the running take for good, instead of until take returns. It returns false for a short
// batch, which lies among others in a buffer that is used again.
func (c *Conn) Keep() bool {
	if !c.in.lies {
		return false
	}
	c.in.lies, c.in.long = false, nil
	return true
}

// fill reads until the buffer has n bytes. It also takes further bytes that are there.
func (c *Conn) fill(n int) error {
	in := &c.in
	if in.buf == nil {
		in.buf = make([]byte, readSize)
	}
	if in.start+n > len(in.buf) {
		in.end = copy(in.buf, in.buf[in.start:in.end])
		in.start = 0
	}
	for in.end-in.start < n {
		k, err := c.read(in.buf[in.end:])
		in.end += k
		if err != nil && in.end-in.start < n {
			if errors.Is(err, io.EOF) && in.end > in.start {
				err = io.ErrUnexpectedEOF
			}
			return err
		}
	}
	return nil
}

// nextLong reads a payload that does not fit the buffer. It aligns the first blocks that the frame's checksum leaves
// out, so that direct I/O can write them from there. Memory is taken as the payload comes in.
func (c *Conn) nextLong(n int) ([]byte, error) {
	in := &c.in
	first := 0
	if len(in.apart) > 0 {
		first = in.apart[0].at
	}
	size := min(n, growMin)
	b := vfs.AlignedAt(in.long, size, first)
	if b == nil {
		in.long = make([]byte, size+vfs.DirectAlign-1)
		b = vfs.AlignedAt(in.long, size, first)
	}
	have := copy(b, in.buf[in.start:in.end])
	in.start, in.end = 0, 0
	for have < n {
		if have == len(b) {
			size = min(n, 2*len(b))
			in.long = make([]byte, size+vfs.DirectAlign-1)
			more := vfs.AlignedAt(in.long, size, first)
			copy(more, b)
			b = more
		}
		k, err := c.read(b[have:])
		if have += k; err != nil && have < n {
			return nil, err
		}
	}
	in.lies = true
	return b, nil
}

// read reads the next bytes of frames.
func (c *Conn) read(b []byte) (int, error) {
	if c.cipher == nil {
		return c.readSocket(b)
	}
	if c.cipher.in.Buffered() > 0 { // these bytes came with the last read of the socket
		c.in.wait = max(c.in.wait, c.in.gap)
	}
	return c.cipher.tls.Read(b)
}

func (c *Conn) readSocket(b []byte) (int, error) {
	in := &c.in
	in.into, in.n, in.err = b, 0, nil
	c.reads.Add(1)
	err := c.raw.Read(in.step)
	c.reads.Add(1)
	if c.late > 0 {
		now := ticks.Now()
		in.gap, in.read = now-in.read, now
		in.wait = max(in.wait, in.gap)
	}
	if err == nil {
		err = in.err
	}
	return max(in.n, 0), err
}

// readStep reads the bytes that are there. It returns false when there are none, and is called again when some have
// come.
func (c *Conn) readStep(fd uintptr) bool {
	in := &c.in
	in.n, in.err = socket.Read(fd, in.into)
	return in.n > 0 || !errors.Is(in.err, syscall.EAGAIN)
}
