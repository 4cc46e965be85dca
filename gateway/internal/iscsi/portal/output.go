package portal

import (
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"unsafe"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/session"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/storage/socket"
)

const (
	// batchMax is the maximum number of PDUs in one writev.
	batchMax = 64
	// batchBytes is the approximate limit on the data in one writev.
	batchBytes = 1 << 20
	// inlineMax is the longest data segment that is copied after its header. Longer ones are sent from their own
	// buffer.
	inlineMax = 1024
	// partsMax is the maximum number of parts in one writev: the data of each PDU, and the parts before, between and
	// after them.
	partsMax = 2*batchMax + 1
	// directBytes is the approximate limit on the data that the reader or a worker sends itself.
	directBytes = 256 << 10
	// directMax is the number of queued PDUs at which the reader sends even though there is more to read.
	directMax = 32
	// perPDU is the space that one PDU takes in the arena: header, digest, copied data, padding, digest.
	perPDU = pdu.BHSLen + pdu.DigestLen + inlineMax + 3 + pdu.DigestLen
)

// output writes PDUs to a socket in batches. It is owned by the holder of mu. The reader or a worker holds mu to send
// what the socket takes without blocking. The writer holds it to send the rest, for as long as that takes.
type output struct {
	mu           sync.Mutex
	nc           network.Conn
	raw          syscall.RawConn
	unusable     error // why raw is nil
	headerDigest bool
	dataDigest   bool

	pdus  []session.PDU
	arena []byte // headers, trailers and short data; only a probe can make it grow
	parts [][]byte
	dead  bool     // the writer has stopped, so no goroutine sends
	rest  [][]byte // the tail of parts that was left to the writer
	// backlog follows rest and precedes the engine's PDUs. It holds the bytes that were unsent at a handover.
	backlog []byte
	bufs    net.Buffers
	iov     []syscall.Iovec
	wrote   int                   // bytes written by the current try
	try     func(fd uintptr) bool // tryWrite, kept so that a write allocates nothing
	todo    session.Effects

	// since is the start of the current write, since epoch, or 0 if there is none.
	since atomic.Int64
}

func newOutput(nc network.Conn) *output {
	o := &output{
		nc:    nc,
		pdus:  make([]session.PDU, 0, batchMax),
		arena: make([]byte, 0, batchMax*perPDU),
		parts: make([][]byte, 0, partsMax),
		iov:   make([]syscall.Iovec, 0, partsMax),
	}
	o.raw, o.unusable = nc.SyscallConn()
	o.try = o.tryWrite
	return o
}

// send writes o.pdus, waiting for the socket as long as it takes, and releases them.
func (o *output) send() error {
	o.assemble()
	return o.finish(o.parts)
}

// sendBacklog writes the next piece of the backlog.
func (o *output) sendBacklog() error {
	n := min(len(o.backlog), batchBytes)
	o.parts = append(o.parts[:0], o.backlog[:n])
	o.backlog = o.backlog[n:]
	if len(o.backlog) == 0 {
		o.backlog = nil
	}
	return o.finish(o.parts)
}

// finish writes the parts that are left and releases o.pdus. If a stopper interrupts it, it leaves the remainder in
// rest.
func (o *output) finish(parts [][]byte) error {
	o.since.Store(sinceEpoch())
	o.bufs = parts
	_, err := o.bufs.WriteTo(o.nc)
	o.since.Store(0)
	if err != nil && errors.Is(err, os.ErrDeadlineExceeded) {
		err = nil
		if len(o.bufs) > 0 {
			o.rest = o.bufs
			return nil
		}
	}
	o.release()
	return err
}

// sendSome writes as much of o.pdus as the socket takes without blocking. If that was everything, it releases o.pdus
// and returns true. Otherwise it leaves the remaining parts in rest for the writer, which also detects a broken socket.
func (o *output) sendSome() (all bool) {
	o.assemble()
	o.rest = o.parts
	o.wrote = 0
	if o.unusable == nil {
		_ = o.raw.Write(o.try)
	}
	for len(o.rest) > 0 && o.wrote >= len(o.rest[0]) {
		o.wrote -= len(o.rest[0])
		o.rest = o.rest[1:]
	}
	if len(o.rest) > 0 {
		o.rest[0] = o.rest[0][o.wrote:]
		return false
	}
	o.release()
	return true
}

// tryWrite does one non-blocking writev of o.parts.
func (o *output) tryWrite(fd uintptr) bool {
	o.iov = o.iov[:0]
	for _, p := range o.parts {
		v := syscall.Iovec{Base: unsafe.SliceData(p)}
		v.SetLen(len(p))
		o.iov = append(o.iov, v)
	}
	o.wrote, _ = socket.Writev(fd, o.iov) // the writer will get the error
	clear(o.iov)
	return true
}

// end is called when the writer has ended.
func (o *output) end() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.dead = true
	o.release()
}

// release releases the PDUs and their buffers.
func (o *output) release() {
	for i := range o.pdus {
		o.pdus[i].Release()
	}
	o.pdus = o.pdus[:0]
	clear(o.parts)
	o.parts = o.parts[:0]
	o.rest = nil
}

// assemble lays out the PDUs in parts. Headers, trailers and short data go into the arena, where adjacent bytes form
// one part.
func (o *output) assemble() {
	o.arena = o.arena[:0]
	o.parts = o.parts[:0]
	from := 0 // start of the current arena part
	for i := range o.pdus {
		p := &o.pdus[i]
		at := len(o.arena)
		o.arena = append(o.arena, p.Header[:]...)
		if o.headerDigest {
			o.arena = pdu.AppendHeaderDigest(o.arena, o.arena[at:])
		}
		for header, n := o.arena[at:], p.Repeats; n > 0; n-- {
			o.arena = append(o.arena, header...)
		}
		data := p.Data()
		if len(data) <= inlineMax {
			o.arena = append(o.arena, data...)
		} else {
			o.parts = append(o.parts, o.arena[from:], data)
			from = len(o.arena)
		}
		o.arena = pdu.AppendTrailer(o.arena, o.dataDigest, data)
	}
	if from < len(o.arena) {
		o.parts = append(o.parts, o.arena[from:])
	}
}
