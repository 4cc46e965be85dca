package stream

import (
	"errors"
	"fmt"
	"hash/crc32"
	"math/bits"
	"sync"
)

// headerSize is the length of a frame's header, in bytes.
const headerSize = 12

// The kinds of frames.
const (
	kindBatch = iota
	kindAlive
	kindEnd
)

// ErrFrame means that the incoming bytes are not a valid frame. The stream cannot continue.
var ErrFrame = errors.New("stream: invalid frame")

// Frame is a batch under construction. Use NewFrame; the zero value is not usable.
type Frame struct {
	// Buf is the encoding so far. Callers append to it, and must not touch the space for the header at its start.
	Buf []byte
	// lent holds the pieces that are sent without copying, in encoding order.
	lent []lent
	size int   // of lent, in bytes
	loan *Loan // of one of lent, or nil
	// apart holds the spans that the checksum skips, in encoding order.
	apart []span
	// head is space for a header with spans.
	head []byte
}

// span is a part of a payload, in bytes.
type span struct{ at, n int }

// apartMax is the maximum number of spans in a frame. The checksum covers any further blocks.
const apartMax = 255

// spanSize is the length of a span's encoding, in bytes.
const spanSize = 8

// lent is a piece that follows the first at bytes of Buf.
type lent struct {
	at   int
	data []byte
}

// Reset makes the frame an empty batch.
func (f *Frame) Reset() {
	if f.loan != nil {
		f.loan.drop()
		f.loan = nil
	}
	clear(f.lent)
	f.Buf = f.Buf[:headerSize]
	f.lent = f.lent[:0]
	f.size = 0
	f.apart = f.apart[:0]
}

// Len returns the length of the payload, in bytes.
func (f *Frame) Len() int { return len(f.Buf) - headerSize + f.size }

// Room returns how many bytes can be appended to Buf without reallocating it.
func (f *Frame) Room() int { return cap(f.Buf) - len(f.Buf) }

// Lend appends p to the encoding without copying it. p must not change until the frame has been sent.
func (f *Frame) Lend(p []byte) {
	if len(p) == 0 {
		return
	}
	f.lent = append(f.lent, lent{len(f.Buf), p})
	f.size += len(p)
}

// Except excludes the last n bytes of the encoding from the frame's checksum, which saves a second pass over them. They
// must be blocks whose own checksums are in the covered part, and which the receiver verifies before use.
func (f *Frame) Except(n int) {
	if n > 0 && len(f.apart) < apartMax {
		f.apart = append(f.apart, span{f.Len() - n, n})
	}
}

// Payload appends the payload to b.
func (f *Frame) Payload(b []byte) []byte {
	if f.loan != nil {
		f.loan.mu.Lock()
		defer f.loan.mu.Unlock()
	}
	for i, p := range f.pieces(nil) {
		if i == 0 {
			p = p[headerSize:]
		}
		b = append(b, p...)
	}
	return b
}

// pieces appends all pieces to dst, in order. The caller must hold the lock of the frame's loan.
func (f *Frame) pieces(dst [][]byte) [][]byte {
	at := 0
	for i, l := range f.lent {
		if l.at > at {
			dst = append(dst, f.Buf[at:l.at])
		}
		if f.loan != nil && f.loan.lent == i {
			l.data = f.loan.data
			f.loan.piece = len(dst)
		}
		dst = append(dst, l.data)
		at = l.at
	}
	if at < len(f.Buf) {
		dst = append(dst, f.Buf[at:])
	}
	return dst
}

// finish completes the frame and appends its pieces to dst.
func (f *Frame) finish(kind byte, dst [][]byte) [][]byte {
	if f.loan != nil {
		f.loan.mu.Lock()
		defer f.loan.mu.Unlock()
	}
	head := f.Buf[:headerSize]
	first := len(dst)
	if len(f.apart) > 0 {
		f.head = append(f.head[:0], head...)
		for _, a := range f.apart {
			f.head = le.AppendUint32(le.AppendUint32(f.head, uint32(a.at)), uint32(a.n))
		}
		head = f.head
		dst = append(dst, head)
	}
	le.PutUint32(head, uint32(f.Len()+len(head)-headerSize))
	le.PutUint32(head[4:], uint32(kind)|uint32(len(f.apart))<<8)
	body := len(dst)
	dst = f.pieces(dst)
	c := checksum{crc: crc32.Update(crc32.Checksum(head[:8], castagnoli), castagnoli, head[headerSize:]), apart: f.apart}
	for i, p := range dst[body:] {
		if i == 0 {
			p = p[headerSize:]
		}
		c.add(p)
	}
	le.PutUint32(head[8:], c.crc)
	if body > first {
		dst[body] = dst[body][headerSize:]
	}
	return dst
}

// checksum computes the checksum of a payload piece by piece.
type checksum struct {
	crc   uint32
	at    int    // of the next piece in the payload
	apart []span // remaining spans to skip
}

func (c *checksum) add(p []byte) {
	for len(p) > 0 {
		n := len(p)
		switch {
		case len(c.apart) == 0:
			c.crc = crc32.Update(c.crc, castagnoli, p)
		case c.at < c.apart[0].at:
			n = min(n, c.apart[0].at-c.at)
			c.crc = crc32.Update(c.crc, castagnoli, p[:n])
		default:
			end := c.apart[0].at + c.apart[0].n
			n = min(n, end-c.at)
			if c.at+n == end {
				c.apart = c.apart[1:]
			}
		}
		p = p[n:]
		c.at += n
	}
}

// header is the header of an incoming frame.
type header [headerSize]byte

// check returns the length of the payload, which is at most limit in a batch.
func (h *header) check(limit int) (int, error) {
	n, kind := le.Uint32(h[:]), le.Uint32(h[4:])
	switch kind &^ (apartMax << 8) {
	case kindBatch:
	case kindAlive:
		limit = keepaliveSize + PaddingMax
	case kindEnd:
		limit = helloMax
	default:
		return 0, fmt.Errorf("%w: kind %#x", ErrFrame, kind)
	}
	if h.kind() != kindBatch && h.apart() > 0 {
		return 0, fmt.Errorf("%w: kind %#x", ErrFrame, kind)
	}
	limit += spanSize * h.apart()
	if uint64(n) > uint64(limit) {
		return 0, fmt.Errorf("%w: %d bytes, %d are allowed", ErrFrame, n, limit)
	}
	return int(n), nil
}

// kind returns the frame's kind, and apart the number of spans that its checksum skips.
func (h *header) kind() byte { return h[4] }
func (h *header) apart() int { return int(h[5]) }

// spans decodes the skipped spans of a payload of n bytes, reusing space.
func spans(b []byte, n int, space []span) ([]span, error) {
	space = space[:0]
	for end := 0; len(b) > 0; b = b[spanSize:] {
		at, length := uint64(le.Uint32(b)), uint64(le.Uint32(b[4:]))
		if at < uint64(end) || length == 0 || at+length > uint64(n) {
			return space, fmt.Errorf("%w: its checksum leaves out %d bytes at %d of %d, after %d", ErrFrame, length, at, n, end)
		}
		end = int(at + length)
		space = append(space, span{int(at), int(length)})
	}
	return space, nil
}

// The sizes of pooled frames, as powers of two: 4 KiB to 4 MiB. A batch with 1 MiB of data is somewhat larger than 1
// MiB.
const (
	tierMin = 12
	tierMax = 22
)

var frames [tierMax - tierMin + 1]sync.Pool

// NewFrame returns an empty frame with capacity for n bytes. Release it with Free.
func NewFrame(n int) *Frame {
	n += headerSize
	tier := max(bits.Len(uint(n-1)), tierMin)
	if tier > tierMax {
		return &Frame{Buf: make([]byte, headerSize, n)}
	}
	if f, ok := frames[tier-tierMin].Get().(*Frame); ok {
		return f
	}
	return &Frame{Buf: make([]byte, headerSize, 1<<tier)}
}

// Free returns the frame to the pool. A frame that is too large for the pool is left to the garbage collector.
func (f *Frame) Free() {
	f.Reset()
	if tier := bits.Len(uint(cap(f.Buf))) - 1; tier >= tierMin && tier <= tierMax { // the largest tier that its capacity covers
		frames[tier-tierMin].Put(f)
	}
}
