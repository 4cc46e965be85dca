package portal

import (
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/session"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/storage/socket"
)

// inputSize is the size of a connection's read buffer, in bytes. One read fetches as many PDUs as fit.
const inputSize = 64 << 10

// input reads PDUs from a socket in large batches. A data segment that is not fully buffered is read directly into its
// destination.
//
// idle, if set, is called on the reader's goroutine when the socket is empty, before it blocks. By then the peer's
// whole batch has been processed, so the responses can go out as one batch too.
type input struct {
	raw      syscall.RawConn
	unusable error // why raw is nil
	idle     func()
	stopper  *stopper // nil during the login
	carried  []byte   // bytes that the previous process had read, which precede those in the socket

	limits pdu.Limits
	buf    []byte
	r, w   int // buf[r:w] has been read but not consumed

	head  pdu.Header
	size  pdu.FrameSize
	ahs   []byte
	extra [pdu.MaxAHSLen]byte // the AHS, kept while buf moves

	// within is set while the reader may wait for the data segment of head. consumed bytes of it have left buf for place.
	within   bool
	place    session.Place
	consumed int

	// State of the current read.
	into []byte
	got  int
	err  error
	try  func(fd uintptr) bool // tryRead, kept so that a read allocates nothing

	last     atomic.Int64  // time of the last successful read, since epoch
	total    atomic.Uint64 // bytes read
	counters *counters
}

// epoch is the origin of this package's timestamps, so that they fit in an atomic. Only differences are used.
var epoch = time.Now()

func sinceEpoch() int64 { return int64(time.Since(epoch)) }

func newInput(nc network.Conn, c *counters) *input {
	in := &input{buf: make([]byte, inputSize), counters: c}
	in.raw, in.unusable = nc.SyscallConn()
	in.try = in.tryRead
	return in
}

// buffered returns the number of bytes available without a read.
func (in *input) buffered() int { return in.w - in.r }

// fill reads until n bytes are buffered, at most inputSize.
func (in *input) fill(n int) error {
	if in.buffered() >= n {
		return nil
	}
	if in.r > 0 && in.r+n > len(in.buf) || in.r == in.w {
		in.w = copy(in.buf, in.buf[in.r:in.w])
		in.r = 0
	}
	for in.buffered() < n {
		got, err := in.read(in.buf[in.w:])
		in.w += got
		if err != nil && in.buffered() < n {
			if errors.Is(err, io.EOF) && in.buffered() > 0 {
				return io.ErrUnexpectedEOF
			}
			return err
		}
	}
	return nil
}

// read reads the socket once, and waits until there are bytes or an error.
func (in *input) read(p []byte) (int, error) {
	if in.unusable != nil {
		return 0, in.unusable
	}
	if len(in.carried) > 0 {
		n := copy(p, in.carried)
		in.carried = in.carried[n:]
		if len(in.carried) == 0 {
			in.carried = nil
		}
		return n, nil
	}
	in.into = p
	err := in.raw.Read(in.try)
	for err != nil && in.stopper != nil && errors.Is(err, os.ErrDeadlineExceeded) {
		in.idle()
		if !in.stopper.wait() {
			break
		}
		err = in.raw.Read(in.try)
	}
	in.into = nil
	if err != nil {
		return 0, err
	}
	if in.got > 0 {
		in.last.Store(sinceEpoch())
		in.total.Add(uint64(in.got))
		in.counters.bytesIn.Add(uint64(in.got))
	}
	return in.got, in.err
}

// tryRead reads the available bytes. It returns false if there were none and no error.
func (in *input) tryRead(fd uintptr) bool {
	n, err := socket.Read(fd, in.into)
	switch {
	case err == nil || err == io.EOF: //nolint:errorlint // it is returned as it is
		in.got, in.err = n, err
		return true
	case !errors.Is(err, syscall.EAGAIN):
		in.got = 0
		in.err = fmt.Errorf("portal: read: %w", err)
		return true
	}
	if in.idle != nil {
		in.idle()
	}
	return false
}

// ready reports whether the next PDU is buffered up to its data segment.
func (in *input) ready() bool {
	if in.buffered() < pdu.BHSLen {
		return false
	}
	h := (*pdu.Header)(in.buf[in.r:])
	size, err := pdu.Layout(h, in.limits)
	return err != nil || in.buffered() >= pdu.BHSLen+size.HeaderRest()
}

// header reads the header of the next PDU into head, size and ahs. A *pdu.FormatError or *pdu.DigestError leaves head
// valid.
func (in *input) header() error {
	if err := in.fill(pdu.BHSLen); err != nil {
		return err
	}
	in.head = pdu.Header(in.buf[in.r:])
	size, err := pdu.Layout(&in.head, in.limits)
	if err != nil {
		return err
	}
	if err := in.fill(pdu.BHSLen + size.HeaderRest()); err != nil {
		return unexpected(err)
	}
	in.r += pdu.BHSLen
	in.size = size
	if size.HeaderRest() == 0 {
		in.ahs = nil
		return nil
	}
	ahs, err := size.CheckHeader(&in.head, in.buf[in.r:in.r+size.HeaderRest()])
	if err != nil {
		return err
	}
	in.ahs = in.extra[:copy(in.extra[:], ahs)]
	in.r += size.HeaderRest()
	return nil
}

// dataReady reports whether the whole data segment is buffered.
func (in *input) dataReady() bool { return in.buffered() >= in.size.DataRest() }

// data reads the data segment into dst, which has the same length, and checks its digest.
func (in *input) data(dst []byte) error {
	if in.size.DataRest() == 0 {
		return nil
	}
	n := copy(dst, in.buf[in.r:in.w])
	in.r += n
	for n < len(dst) {
		in.consumed = n
		got, err := in.read(dst[n:])
		n += got
		if err != nil && n < len(dst) {
			return unexpected(err)
		}
	}
	trailer := in.size.Pad + in.size.DataDigest
	if trailer == 0 {
		return nil
	}
	in.consumed = n
	if err := in.fill(trailer); err != nil {
		return unexpected(err)
	}
	err := in.size.CheckSplitData(dst, in.buf[in.r:in.r+trailer])
	in.r += trailer
	return err
}

// discard skips the data segment without checking its digest.
func (in *input) discard() error {
	for left := in.size.DataRest(); left > 0; {
		if in.buffered() == 0 {
			in.consumed = in.size.DataRest() - left
			if err := in.fill(1); err != nil {
				return unexpected(err)
			}
		}
		n := min(left, in.buffered())
		in.r += n
		left -= n
	}
	return nil
}

// unexpected converts an EOF in the middle of a PDU to io.ErrUnexpectedEOF.
func unexpected(err error) error {
	if errors.Is(err, io.EOF) {
		return fmt.Errorf("within a PDU: %w", io.ErrUnexpectedEOF)
	}
	return err
}
