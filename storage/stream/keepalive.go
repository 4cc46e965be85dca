package stream

import (
	"fmt"
	"sync/atomic"
)

// From VersionEcho on, each end sends a keepalive on every tick. It carries the number of that tick, and echoes the last
// number that has arrived. Keepalives queue behind batches, so an old echo shows that the network delays the stream in one
// of its directions. An end that is not reading, because its disk is slow, says so, and that delay does not count.

const (
	// keepaliveSize is the length of a keepalive without padding, in bytes.
	keepaliveSize = 9
	// PaddingMax limits the padding of a keepalive, in bytes.
	PaddingMax = 1 << 20
	// lateTicks is the age of the echo at which a stream is late. That takes a round trip of 1 to 1.5 s, because an echo
	// waits for the peer's next tick. At suspectTicks it takes half a second less.
	lateTicks    = 4
	suspectTicks = 3
)

// The flags of a keepalive.
const (
	// flagBusy means that the sender is not reading.
	flagBusy = 1 << iota
	// flagPad asks the receiver to pad its next keepalive to the same length.
	flagPad
)

// padding is never written to.
var padding [PaddingMax]byte

// echoes is the state of a stream's keepalives. Tick numbers wrap around.
type echoes struct {
	// ticks counts this end's ticks, and echoed is the newest one that the peer has echoed or that needs no echo.
	ticks, echoed atomic.Uint32
	// heard is the peer's newest tick.
	heard atomic.Uint32
	// busy is set if this end was not reading at its last tick.
	busy atomic.Bool
	// test and reply are the padding of the next keepalive, in bytes, as requested by this end and by the peer.
	test, reply atomic.Int32
}

// Test sends n bytes of padding to the peer and back, up to PaddingMax. If the network cannot carry them, the stream
// becomes late. It does nothing if the peer is of an older version.
func (c *Conn) Test(n int) { c.echoes.test.Store(int32(min(max(n, largeSize), PaddingMax))) }

// tick counts a tick, and returns the age of the echo in ticks. busy is set if this end is not reading.
func (e *echoes) tick(busy bool) int {
	now := e.ticks.Add(1)
	e.busy.Store(busy)
	if busy { // echoes may be in the socket
		e.echoed.Store(now)
	}
	return int(int32(now - e.echoed.Load()))
}

// encode makes f the next keepalive.
func (e *echoes) encode(f *Frame) {
	var flags byte
	if e.busy.Load() {
		flags |= flagBusy
	}
	test := e.test.Swap(0)
	if test > 0 {
		flags |= flagPad
	}
	f.Reset()
	f.Buf = le.AppendUint32(f.Buf, e.ticks.Load())
	f.Buf = le.AppendUint32(f.Buf, e.heard.Load())
	f.Buf = append(f.Buf, flags)
	f.Lend(padding[:max(test, e.reply.Swap(0))])
}

// receive takes the payload of a keepalive.
func (e *echoes) receive(b []byte) error {
	if len(b) < keepaliveSize {
		return fmt.Errorf("%w: a keepalive of %d bytes", ErrFrame, len(b))
	}
	e.heard.Store(le.Uint32(b))
	echo, flags := le.Uint32(b[4:]), b[8]
	if flags&flagBusy != 0 {
		echo = e.ticks.Load()
	}
	if int32(echo-e.echoed.Load()) > 0 {
		e.echoed.Store(echo)
	}
	if flags&flagPad != 0 {
		e.reply.Store(int32(len(b) - keepaliveSize))
	}
	return nil
}

// measure runs on each tick. It reports a late stream, and returns whether a keepalive is due regardless of other frames.
func (c *Conn) measure(silent int) bool {
	echoing := c.Version >= VersionEcho
	age := silent + 1 // the best guess without echoes
	if echoing {
		age = c.echoes.tick(c.taking.Load())
	}
	if age >= suspectTicks && c.suspect != nil {
		c.suspect()
	}
	if contact := c.contact.Load(); age >= lateTicks && contact != nil {
		contact.late()
	}
	return echoing
}
