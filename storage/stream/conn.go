package stream

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/base/payload"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/socket"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// readSize is the size of the read buffer, in bytes. A longer frame gets its own buffer, and so does a frame with
	// blocks that is longer than blocksMin.
	readSize  = 128 << 10
	blocksMin = 64 << 10
	// idleReadSize is the size of the read buffer until more than that arrives at once. Most streams are idle.
	idleReadSize = 2 << 10
	// growMin is the approximate initial size of a long frame's buffer, in bytes. The buffer doubles each time it fills.
	growMin = 2 << 20
)

// ErrClosed is the error of a stream that was closed locally.
var ErrClosed = errors.New("stream: the stream is closed")

// errLate closes a stream whose batches may have been delayed for too long; see Service.LateMax.
var errLate = errors.New("stream: data in the socket may have been delayed for too long: resend it")

// errSilent closes a stream whose peer is silent.
var errSilent = fmt.Errorf("stream: the other end was silent for %v", silentTicks*tick)

// EndError is the error of a stream that the peer closed, with the reason that it gave.
type EndError struct{ Reason string }

func (e *EndError) Error() string { return "stream: ended by the other end: " + e.Reason }

// Conn is one end of a stream. Run serves it. Flush, Wake and Close may be called from any goroutine.
type Conn struct {
	// From is the id of the peer, if the peer is a chunkserver that dialed this end.
	From layout.ChunkserverID
	// Version is the negotiated protocol version.
	Version uint8
	// Gate checks the operations of a stream with the purpose Chunk, on the server's side.
	Gate trust.Gate

	closer io.Closer // closes nc
	cipher *cipher   // nil if frames are not encrypted
	nc     network.Conn
	raw    syscall.RawConn
	max    int           // maximum payload size, in bytes
	late   time.Duration // maximum delay of a batch; 0 means no limit

	// in is owned by recv.
	in struct {
		buf        []byte
		start, end int             // bytes that have been read but not returned
		filled     bool            // the last read has filled buf
		long       *payload.Buffer // of the last payload returned; nil if that is in buf
		apart      []span          // buffer for the spans of a frame
		header     header          // of the current frame
		// step is readStep, for raw.Read. into is its buffer; n and err are its result.
		step func(fd uintptr) bool
		into []byte
		n    int
		err  error
		// read is when the last read returned. gap is the time since the read before it, which emptied the socket. wait
		// is the longest gap among the reads of the current frame.
		read, gap, wait time.Duration
	}
	// reads is odd while recv is waiting for the peer.
	reads atomic.Uint64
	// taking is set while Run delivers a batch, and therefore does not read.
	taking atomic.Bool
	// silent is the number of ticks for which the peer has been silent.
	silent atomic.Int32
	echoes echoes
	// contact and suspect learn when the stream is late. Both may be nil.
	contact atomic.Pointer[Contact]
	suspect func()
	ended   atomic.Pointer[error]
	sender  sender
}

func newConn(nc network.Conn, limit int) (*Conn, error) {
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

// Close closes the stream immediately. It is idempotent.
func (c *Conn) Close() { c.fail(ErrClosed) }

// fail closes the stream, and keeps the first error. If the peer is silent, it also makes the kernel drop unsent data,
// which would otherwise arrive when the network recovers, long after its sender gave up on it.
func (c *Conn) fail(err error) {
	if c.ended.CompareAndSwap(nil, &err) {
		if errors.Is(err, errSilent) {
			_ = c.nc.SetLinger(0) // fails only on a socket that is already broken
		}
		_ = c.closer.Close() // the error is irrelevant
	}
}

// failure returns the error that closed the stream, if any, instead of its consequence err.
func (c *Conn) failure(err error) error {
	if e := c.ended.Load(); e != nil {
		return *e
	}
	return err
}

// Run calls take for each incoming batch, and sends the batches of source. A batch is valid only until take returns.
// Run returns when ctx is done or the stream ends, with the error of take or of the stream: an *EndError if the peer
// gave a reason, and io.EOF if it did not. By then the stream is closed and source is no longer used.
//
// When ctx is done, no further batch is delivered, and a blocked take should return the error of ctx. Then settle, if
// not nil, is called to wait for a bounded time until all delivered batches have their responses. Pending batches, and
// any other error of take, are sent before the stream is closed.
func (c *Conn) Run(ctx context.Context, source Source, take func([]byte) error, settle func()) error {
	sctx, cancel := context.WithCancelCause(context.Background())
	defer context.AfterFunc(ctx, func() { _ = c.nc.SetReadDeadline(time.Unix(1, 0)) })() // unblocks recv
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
		c.taking.Store(true)
		err = take(b)
		c.taking.Store(false)
		if err != nil {
			return err
		}
	}
}

// recv returns the next batch, which is valid until the next call. Any error is final: one of those described at Run,
// or ErrFrame for an invalid frame.
func (c *Conn) recv() ([]byte, error) {
	for {
		kind, b, err := c.next()
		if err != nil {
			return nil, c.failure(err)
		}
		switch kind {
		case kindBatch:
			if c.late > 0 && c.in.wait+ticks.Now()-c.in.read > c.late {
				return nil, errLate
			}
			return b, nil
		case kindAlive:
			if err := c.echoes.receive(b); err != nil {
				return nil, err
			}
		case kindEnd:
			return nil, &EndError{readable(b)}
		}
	}
}

// next reads a frame.
func (c *Conn) next() (kind byte, b []byte, err error) {
	in := &c.in
	in.long.Release()
	in.long = nil
	in.wait = in.gap
	if in.start == in.end {
		in.start = 0
		in.end = 0
		in.wait = 0
	}
	if err := c.fill(headerSize); err != nil {
		return 0, nil, err
	}
	in.header = header(in.buf[in.start:])
	n, err := in.header.check(c.max)
	if err != nil {
		return 0, nil, err
	}
	in.start += headerSize
	if b, err = c.payload(&in.header, n); errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return in.header.kind(), b, err
}

// payload reads the n bytes after a header and verifies their checksum.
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
	in.apart = apart
	if err != nil {
		return nil, err
	}
	in.start += table
	var b []byte
	if n > readSize || n > blocksMin && len(apart) > 0 {
		b, err = c.nextLong(n)
	} else if err = c.fill(n); err == nil {
		b = in.buf[in.start : in.start+n : in.start+n]
		in.start += n
	}
	if err != nil {
		return nil, err
	}
	sum.apart = apart
	sum.add(b)
	if sum.crc != le.Uint32(h[8:]) {
		return nil, fmt.Errorf("%w: checksum mismatch", ErrFrame)
	}
	return b, nil
}

// Keep transfers ownership of the current batch to the running take. It returns false for a short batch, which shares a
// reused buffer with others.
func (c *Conn) Keep() bool {
	long := c.in.long
	c.in.long = nil // never released
	return long != nil
}

// Buffer returns the pooled buffer of the current batch to the running take, or nil for a short batch. The batch stays
// valid after take has returned if take retains the buffer.
func (c *Conn) Buffer() *payload.Buffer { return c.in.long }

// fill reads until the buffer holds at least n bytes.
func (c *Conn) fill(n int) error {
	in := &c.in
	if len(in.buf) < readSize {
		c.growBuffer(n)
	}
	if in.start+n > len(in.buf) {
		in.end = copy(in.buf, in.buf[in.start:in.end])
		in.start = 0
	}
	for in.end-in.start < n {
		k, err := c.read(in.buf[in.end:])
		in.end += k
		in.filled = in.end == len(in.buf)
		if err != nil && in.end-in.start < n {
			if errors.Is(err, io.EOF) && in.end > in.start {
				err = io.ErrUnexpectedEOF
			}
			return err
		}
	}
	return nil
}

// growBuffer makes a short read buffer hold n bytes. A stream with a limit on delays gets the full size immediately, because it
// takes a read to empty the socket.
func (c *Conn) growBuffer(n int) {
	in := &c.in
	size := idleReadSize
	if n > size || in.filled || c.late > 0 {
		size = readSize
	}
	if size > len(in.buf) {
		in.buf = append(make([]byte, 0, size), in.buf...)[:size]
	}
}

// nextLong reads a payload into a buffer of its own. It aligns the first blocks that the frame's checksum skips, so that
// direct I/O can write them in place. Memory is allocated as the payload arrives.
func (c *Conn) nextLong(n int) ([]byte, error) {
	in := &c.in
	first := 0
	if len(in.apart) > 0 {
		first = in.apart[0].at
	}
	size := n
	for size > growMin+growMin/2 { // so that the last doubling fits n exactly
		size = (size + 1) / 2
	}
	var b []byte
	in.long, b = payload.New(size, first)
	have := copy(b, in.buf[in.start:in.end])
	in.start += have
	for have < n {
		if have == len(b) {
			long, more := payload.New(min(n, 2*len(b)), first)
			copy(more, b)
			in.long.Release()
			in.long, b = long, more
		}
		k, err := c.read(b[have:])
		have += k
		if err != nil && have < n {
			return nil, err
		}
	}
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
	in.into = b
	in.n = 0
	in.err = nil
	var began time.Duration
	if c.late > 0 {
		began = ticks.Now()
	}
	c.reads.Add(1)
	err := c.raw.Read(in.step)
	c.reads.Add(1)
	if c.late > 0 {
		now := ticks.Now()
		in.gap = now - in.read
		in.read = now
		in.wait = max(in.wait, in.gap)
		if err == nil && in.n > 0 && now-began > c.late {
			return 0, errLate // the peer may have hung, and its keepalive may precede a batch from before that
		}
	}
	if err == nil {
		err = in.err
	}
	n := max(in.n, 0)
	c.echoes.arrived.Add(int64(n))
	return n, err
}

// readStep reads the available bytes. It returns false if there are none, and is then called again when some arrive.
func (c *Conn) readStep(fd uintptr) bool {
	in := &c.in
	in.n, in.err = socket.Read(fd, in.into)
	return in.n > 0 || !errors.Is(in.err, syscall.EAGAIN)
}
