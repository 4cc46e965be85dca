package stream

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/clock"
	"github.com/ashlar-storage/ashlar/storage/socket"
)

const (
	// tick is the keepalive interval.
	tick = 500 * time.Millisecond
	// silentTicks is the number of ticks for which the peer may be silent.
	silentTicks = 8
	// hereMax is how many bytes Flush writes itself. Run writes the rest, on another CPU.
	hereMax = 64 << 10
	// flushMax bounds the time for writing pending batches when a stream closes.
	flushMax = 500 * time.Millisecond
	// waitMax is how long Run waits for the socket before it handles other events.
	waitMax = 100 * time.Millisecond
)

// Source supplies the batches that a stream sends.
type Source interface {
	// Next returns the next batch, or nil if none is pending. The stream owns the frame and its lent pieces until the
	// next call. Calls do not overlap, but may come from any goroutine that calls Flush.
	Next() *Frame
}

// A sender's state says which goroutine is writing.
const (
	// idle: none. This is the initial state once Run has a source.
	idle = iota
	// busy: one goroutine, which owns the sender's fields.
	busy
	// again: like busy, but more batches have arrived since the writer started.
	again
	// left: none, until Run writes the rest.
	left
)

// sender is the writing half of a Conn.
type sender struct {
	c     *Conn
	state atomic.Uint32
	bell  chan struct{}
	// due requests a keepalive.
	due atomic.Bool

	// Owned by the goroutine that made state busy.
	source Source
	rest   [][]byte // of the frame that is being written
	pieces [][]byte // backing array of rest
	loan   *Loan    // of that frame, or nil
	alive  *Frame
	step   func(fd uintptr) bool // write, for raw.Write
	wait   bool                  // step waits for the socket
	err    error
	over   bool // Run has called seize
}

func (s *sender) init(c *Conn) {
	s.c = c
	s.bell = make(chan struct{}, 1)
	s.alive = NewFrame(0)
	s.step = s.write
	s.state.Store(left) // no goroutine writes before Run
}

// Flush writes pending batches, up to hereMax bytes and as far as the socket accepts them without blocking. Run writes
// the rest. If another goroutine is writing, it writes them instead.
func (c *Conn) Flush() {
	if c.sender.enter() {
		c.sender.drain(hereMax, false)
	}
}

// Wake makes Run write the pending batches, along with any that arrive before it does.
func (c *Conn) Wake() { c.sender.ring() }

func (s *sender) ring() { wait.Signal(s.bell) }

// enter makes the caller the writer. If it returns false, another goroutine will write the pending batches.
func (s *sender) enter() bool {
	for {
		switch s.state.Load() {
		case idle:
			if s.state.CompareAndSwap(idle, busy) {
				return true
			}
		case busy:
			if s.state.CompareAndSwap(busy, again) {
				return false
			}
		default:
			return false
		}
	}
}

// drain writes until no batch is pending. The caller must be the writer. It leaves the rest to Run after more than most
// bytes, or if the socket is full. With wait, it waits up to waitMax for a full socket.
func (s *sender) drain(most int, wait bool) {
	for written := 0; ; {
		for s.load() {
			for _, p := range s.rest {
				written += len(p)
			}
			if written > most || !s.send() && !(wait && s.sendLater()) {
				broken := s.err != nil
				s.state.Store(left)
				if !broken { // a broken stream needs Run only to close it, and take may still delay that
					s.ring()
				}
				return
			}
		}
		if s.state.CompareAndSwap(busy, idle) {
			return
		}
		s.state.Store(busy)
	}
}

// load puts the next frame into rest, unless part of the previous one remains. It returns false if no frame is pending.
func (s *sender) load() bool {
	if len(s.rest) > 0 {
		return true
	}
	clear(s.pieces)
	if s.due.CompareAndSwap(true, false) {
		s.c.echoes.encode(s.alive)
		s.rest = s.alive.finish(kindAlive, s.pieces[:0])
	} else if f := s.source.Next(); f != nil {
		s.rest = f.finish(kindBatch, s.pieces[:0])
		s.loan = f.loan
	} else {
		return false
	}
	s.pieces = s.rest
	return true
}

// send writes rest. It returns false if the socket is broken or did not accept everything.
func (s *sender) send() bool {
	if err := s.c.raw.Write(s.step); err != nil && s.err == nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		s.err = err
	}
	if s.err != nil {
		s.c.fail(fmt.Errorf("stream: %w", s.err))
		return false
	}
	return len(s.rest) == 0
}

// sendLater is like send, but waits up to waitMax for the socket to become writable.
func (s *sender) sendLater() bool {
	if s.err != nil {
		return false
	}
	s.wait = true
	_ = s.c.nc.SetWriteDeadline(time.Now().Add(waitMax)) // a failure shows up in send
	done := s.send()
	_ = s.c.nc.SetWriteDeadline(time.Time{})
	s.wait = false
	return done
}

// iovMax is the maximum number of buffers in one system call.
const iovMax = 1024

// write writes as much of rest as the socket accepts. It returns false to be called again when the socket is writable.
func (s *sender) write(fd uintptr) bool {
	l := s.loan
	if l == nil {
		return s.writeRest(fd)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	p := &s.pieces[l.piece]
	*p = l.data[len(l.data)-len(*p):] // the loan may have ended since the last call
	done := s.writeRest(fd)
	if len(s.rest) == 0 {
		l.data, s.loan = nil, nil
	}
	return done
}

func (s *sender) writeRest(fd uintptr) bool {
	for len(s.rest) > 0 {
		var n int
		var err error
		switch {
		case s.c.cipher != nil:
			n, err = s.c.cipher.write(fd, s.rest)
		case len(s.rest) == 1:
			n, err = socket.Write(fd, s.rest[0])
		default:
			n, err = unix.Writev(int(fd), s.rest[:min(len(s.rest), iovMax)])
		}
		switch {
		case errors.Is(err, unix.EINTR):
			continue
		case errors.Is(err, unix.EAGAIN):
			return !s.wait
		case err != nil:
			s.err = err
			return true
		}
		s.advance(n)
	}
	return true
}

// advance drops n bytes of rest.
func (s *sender) advance(n int) {
	for n > 0 {
		if n < len(s.rest[0]) {
			s.rest[0] = s.rest[0][n:]
			return
		}
		n -= len(s.rest[0])
		s.rest = s.rest[1:]
	}
}

// send sends keepalives, and the batches of source when Flush or Wake request it, until ctx is done or the stream
// breaks. When ctx is done, it sends the pending batches, then the cause unless that is context.Canceled, and closes
// the stream.
func (c *Conn) send(ctx context.Context, source Source) {
	s := &c.sender
	s.source = source // no goroutine writes yet
	defer c.Close()
	defer s.seize()
	timer := time.NewTimer(toTick())
	defer timer.Stop()
	var heard watch
	onTick := func() {
		timer.Reset(toTick())
		alive := heard.tick(c.reads.Load())
		c.silent.Store(int32(heard.silent))
		c.measure()
		s.due.Store(true)
		c.Flush()
		if !alive {
			c.fail(errSilent)
		}
	}
	for s.turn(); ; {
		select {
		case <-ctx.Done():
			s.seize()
			s.finish(context.Cause(ctx))
			return
		case <-s.bell:
			// Let other goroutines that are about to send go first. If there are none, this costs a check of the run
			// queue. Otherwise it saves a frame, two system calls and the resulting wake-ups.
			runtime.Gosched()
			s.turn()
			// While the socket is full, the bell is always ready. The outer select chooses at random, so it could pass
			// over a tick until the next one is due, and notice a silent peer late.
			if s.state.Load() == left {
				select {
				case <-timer.C:
					onTick()
				default:
				}
			}
		case <-timer.C:
			onTick()
		}
	}
}

// ticks is the clock of all streams.
var ticks = clock.New()

// toTick returns the time until the next tick. Ticks are aligned across all streams, so that an idle process wakes up
// once per tick and not once per stream.
func toTick() time.Duration { return tick - ticks.Now()%tick }

// watch detects a silent peer from the read counter.
type watch struct {
	seen   uint64
	silent int
}

// tick returns false once the same read has been blocked for more than silentTicks. It counts ticks rather than time,
// so that a pause of this process is not mistaken for the peer's silence.
func (w *watch) tick(reads uint64) bool {
	w.silent++
	if reads != w.seen || reads%2 == 0 {
		w.seen = reads
		w.silent = 0
	}
	return w.silent <= silentTicks
}

// turn writes the rest of the last frame, and the pending batches.
func (s *sender) turn() {
	if s.state.CompareAndSwap(left, busy) || s.enter() {
		s.drain(math.MaxInt, true)
	}
}

// seize makes Run the writer permanently. A concurrent Flush never blocks, so this is quick.
func (s *sender) seize() {
	for !s.over && !s.state.CompareAndSwap(left, busy) && !s.state.CompareAndSwap(idle, busy) {
		runtime.Gosched()
	}
	s.over = true
}

// finish writes the pending batches and the reason for closing. Run must have called seize.
func (s *sender) finish(cause error) {
	_ = s.c.nc.SetWriteDeadline(time.Now().Add(flushMax))
	s.wait = true
	for s.load() {
		if !s.send() {
			return
		}
	}
	if cause != nil && !errors.Is(cause, context.Canceled) {
		f := NewFrame(helloMax)
		text := cause.Error()
		f.Buf = append(f.Buf, text[:min(len(text), helloMax)]...)
		s.rest = f.finish(kindEnd, nil)
		if !s.send() {
			return
		}
	}
	_ = s.c.nc.CloseWrite() // the peer reads everything before it sees EOF
}
