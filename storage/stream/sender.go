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

	"github.com/ashlar-storage/ashlar/storage/clock"
	"github.com/ashlar-storage/ashlar/storage/socket"
)

const (
	// tick is how often an idle end shows that it is alive.
	tick = 500 * time.Millisecond
	// silentTicks is for how many ticks the other end may be silent.
	silentTicks = 8
	// hereMax is how much Flush writes itself, in bytes. Run writes the rest, on another processor.
	hereMax = 64 << 10
	// flushMax bounds the time for writing waiting batches when a stream ends.
	flushMax = 500 * time.Millisecond
	// waitMax is how long Run waits for the socket before it looks at other things.
	waitMax = 100 * time.Millisecond
)

// Source has the batches that a stream sends.
type Source interface {
	// Next returns the next batch, or nil when none waits. The frame and the pieces lent to it are the stream's until
	// the next call. One goroutine at a time calls Next, which may be any that calls Flush.
	Next() *Frame
}

// The states of a sender say which goroutine writes.
const (
	// idle: none. A stream begins in it when Run has a source.
	idle = iota
	// busy: one goroutine, which owns the sender's fields.
	busy
	// again: the same, and more batches came since it began.
	again
	// left: none, until Run writes the rest.
	left
)

// sender is the writing half of a Conn.
type sender struct {
	c     *Conn
	state atomic.Uint32
	bell  chan struct{}
	// due asks for a sign of life; wrote tells that the stream was written to since the last tick.
	due, wrote atomic.Bool

	// Owned by the goroutine that made state busy.
	source Source
	rest   [][]byte // of the frame that is being written
	pieces [][]byte // space for rest
	alive  *Frame
	step   func(fd uintptr) bool // write, for raw.Write
	wait   bool                  // step waits for the socket
	err    error
	over   bool // Run has seized
}

func (s *sender) init(c *Conn) {
	s.c, s.bell, s.alive = c, make(chan struct{}, 1), NewFrame(0)
	s.step = s.write
	s.state.Store(left) // no goroutine writes before Run
}

// Flush writes waiting batches, up to hereMax and as far as the socket takes them at once. Run writes the rest. If
// another goroutine is writing, that one writes them.
func (c *Conn) Flush() {
	if c.sender.enter() {
		c.sender.drain(hereMax, false)
	}
}

// Wake has Run write the waiting batches, together with all that come until it does.
func (c *Conn) Wake() { c.sender.ring() }

func (s *sender) ring() {
	select {
	case s.bell <- struct{}{}:
	default:
	}
}

// enter makes the caller the writer. If it returns false, another goroutine writes the waiting batches.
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

// drain writes until no batch waits; the caller has entered. Run writes the rest after more than most bytes, or when
// the socket is full. With wait, drain waits up to waitMax for a full socket.
func (s *sender) drain(most int, wait bool) {
	for written := 0; ; {
		for s.load() {
			for _, p := range s.rest {
				written += len(p)
			}
			if written > most || !s.send() && !(wait && s.sendLater()) {
				broken := s.err != nil
				s.state.Store(left)
				if !broken { // a broken stream needs Run only to end it, and take may still delay that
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

// load makes the next frame rest, unless bytes of the last one are left. It returns false when no frame waits.
func (s *sender) load() bool {
	if len(s.rest) > 0 {
		return true
	}
	clear(s.pieces)
	if s.due.CompareAndSwap(true, false) {
		s.rest = s.alive.finish(kindAlive, s.pieces[:0])
	} else if f := s.source.Next(); f != nil {
		s.rest = f.finish(kindBatch, s.pieces[:0])
	} else {
		return false
	}
	s.pieces = s.rest
	return true
}

// send writes rest. It returns false when the socket did not take all, or is broken.
func (s *sender) send() bool {
	if err := s.c.raw.Write(s.step); err != nil && s.err == nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		s.err = err
	}
	if s.err != nil {
		s.c.fail(fmt.Errorf("stream: %w", s.err))
		return false
	}
	s.wrote.Store(true)
	return len(s.rest) == 0
}

// sendLater is send, but waits up to waitMax for the socket to take more.
func (s *sender) sendLater() bool {
	if s.err != nil {
		return false
	}
	s.wait = true
	_ = s.c.nc.SetWriteDeadline(time.Now().Add(waitMax)) // an error here comes again in send
	done := s.send()
	_ = s.c.nc.SetWriteDeadline(time.Time{})
	s.wait = false
	return done
}

// iovMax is the most pieces that one system call takes.
const iovMax = 1024

// write writes as much of rest as the socket takes. It returns false to be called again when the socket takes more.
func (s *sender) write(fd uintptr) bool {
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

// send sends the batches of source, when Flush or Wake ask for it, and signs of life, until ctx ends or the stream
// breaks. When ctx ends, it sends the waiting batches, and then the cause if that is not context.Canceled. The stream
// is closed then.
func (c *Conn) send(ctx context.Context, source Source) {
	s := &c.sender
	s.source = source // no goroutine writes yet
	defer c.Close()
	defer s.seize()
	timer := time.NewTimer(toTick())
	defer timer.Stop()
	var heard watch
	for s.turn(); ; {
		select {
		case <-ctx.Done():
			s.seize()
			s.finish(context.Cause(ctx))
			return
		case <-s.bell:
			// Other goroutines that are about to send go first. This costs a look at the run queue when there are none.
			// Otherwise it saves a frame, two system calls and the wake-ups behind them.
			runtime.Gosched()
			s.turn()
		case <-timer.C:
			timer.Reset(toTick())
			if !s.wrote.Swap(false) {
				s.due.Store(true)
				c.Flush()
			}
			alive := heard.tick(c.reads.Load())
			if c.silent.Store(int32(heard.silent)); !alive {
				c.fail(errSilent)
			}
		}
	}
}

// ticks is the clock of all streams.
var ticks = clock.New()

// toTick is the time until the next tick, which is the same one for all streams of the process. So an idle process
// wakes up once in a tick, and not once for each stream.
func toTick() time.Duration { return tick - ticks.Now()%tick }

// watch detects a silent end by the counter of reads.
type watch struct {
	seen   uint64
	silent int
}

// tick returns false when the same read has waited for more than silentTicks. It counts ticks, not time: a pause of
// this process is not the other end's silence.
func (w *watch) tick(reads uint64) bool {
	if w.silent++; reads != w.seen || reads%2 == 0 {
		w.seen, w.silent = reads, 0
	}
	return w.silent <= silentTicks
}

// turn writes the waiting batches, and the rest of the last frame.
func (s *sender) turn() {
	if s.state.CompareAndSwap(left, busy) || s.enter() {
		s.drain(math.MaxInt, true)
	}
}

// seize makes Run the writer for good. A goroutine that flushes at the moment never waits, so seize is short.
func (s *sender) seize() {
	for !s.over && !s.state.CompareAndSwap(left, busy) && !s.state.CompareAndSwap(idle, busy) {
		runtime.Gosched()
	}
	s.over = true
}

// finish writes the waiting batches and the reason for the end; Run has seized.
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
		if s.rest = f.finish(kindEnd, nil); !s.send() {
			return
		}
	}
	_ = s.c.nc.CloseWrite() // the other end reads it all before it sees the end
}
