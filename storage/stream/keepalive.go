package stream

import (
	"fmt"
	"sync/atomic"
)

// A stream is late when its round trip is long, and one of its directions makes no progress. A long round trip alone depends on
// the load, because keepalives queue behind batches. An end that is not reading, because its disk is slow, needs no progress.
//
// Each end sends a keepalive on every tick. It carries the number of that tick, echoes the last number
// that has arrived, and reports the progress of the incoming direction.

const (
	// keepaliveSize is the length of a keepalive without padding, in bytes.
	keepaliveSize = 9
	// PaddingMax limits the padding of a keepalive, in bytes.
	PaddingMax = 1 << 20
	// lateTicks is the age of the echo at which a round trip is long. That takes 1 to 1.5 s, because an echo waits for the
	// peer's next tick. stalledTicks is the number of ticks without progress that must come with it.
	lateTicks, stalledTicks = 4, 2
	// progressBytes in a tick are progress, and so is a keepalive. TCP moves more even with its smallest window, unless it
	// spends most of the time waiting to retransmit.
	progressBytes = 32 << 10
)

// The flags of a keepalive.
const (
	// flagProgress means that the sender's incoming direction has made progress in its last tick, or that it was not reading.
	flagProgress = 1 << iota
	// flagPad asks the receiver to pad its next keepalive.
	flagPad
)

// padding is larger than any packet. It is never written to.
var padding [largeSize]byte

// echoes is the state of a stream's keepalives. Tick numbers wrap around.
type echoes struct {
	// ticks counts this end's ticks, and echoed is the newest one that the peer has echoed. heard is the peer's newest tick.
	ticks, echoed, heard atomic.Uint32
	// arrived counts the bytes since the last tick, and stalled the consecutive ticks without progress.
	arrived atomic.Int64
	stalled atomic.Int32
	// missed is set if the peer has reported a stall since this end's last tick. unheard counts such ticks, until the peer
	// reports progress. So the reports that pile up while this process is paused count once.
	missed  atomic.Bool
	unheard atomic.Int32
	// test and reply request padding for the next keepalive, for this end and for the peer.
	test, reply atomic.Bool
}

// Test sends a few large packets to the peer and back. If the network loses them, the stream becomes late.
// The size is ignored, because a test must not load the network.
func (c *Conn) Test(int) { c.echoes.test.Store(true) }

// tick counts a tick, and reports whether the stream is late. busy is set if this end is not reading.
func (e *echoes) tick(busy bool) bool {
	age := int32(e.ticks.Add(1) - e.echoed.Load())
	stalled := e.stalled.Load() + 1
	if e.arrived.Swap(0) >= progressBytes || busy {
		stalled = 0
	}
	e.stalled.Store(stalled)
	if e.missed.Swap(false) {
		stalled = max(stalled, e.unheard.Add(1))
	}
	return age >= lateTicks && stalled >= stalledTicks
}

// encode makes f the next keepalive.
func (e *echoes) encode(f *Frame) {
	var flags byte
	if e.stalled.Load() == 0 {
		flags |= flagProgress
	}
	test := e.test.Swap(false)
	if test {
		flags |= flagPad
	}
	f.Reset()
	f.Buf = le.AppendUint32(f.Buf, e.ticks.Load())
	f.Buf = le.AppendUint32(f.Buf, e.heard.Load())
	f.Buf = append(f.Buf, flags)
	if e.reply.Swap(false) || test {
		f.Lend(padding[:])
	}
}

// receive takes the payload of a keepalive.
func (e *echoes) receive(b []byte) error {
	if len(b) < keepaliveSize {
		return fmt.Errorf("%w: a keepalive of %d bytes", ErrFrame, len(b))
	}
	e.arrived.Add(progressBytes)
	e.heard.Store(le.Uint32(b))
	echo, flags := le.Uint32(b[4:]), b[8]
	progress := e.echoed.Swap(echo) != echo || flags&flagProgress != 0
	e.missed.Store(!progress)
	if progress {
		e.unheard.Store(0)
	}
	if flags&flagPad != 0 {
		e.reply.Store(true)
	}
	return nil
}

// measure runs on each tick, and reports a late stream.
func (c *Conn) measure() {
	if !c.echoes.tick(c.taking.Load()) {
		return
	}
	if c.suspect != nil {
		c.suspect()
	}
	if contact := c.contact.Load(); contact != nil {
		contact.late()
	}
}
