package simnet

import (
	"errors"
	"slices"
	"sync"
	"syscall"
	"time"
)

const (
	// lossyFlightMax is the data that is lost or delivered together on a link that loses packets.
	lossyFlightMax = 4 * segmentMax
	// queueMax limits outbox.queue. The staging socket holds about as much again.
	queueMax = 256 << 10
)

// outbox is the send buffer of a connection on a route that is not ideal. Writers make their own system calls, so they get a
// staging socket in place of the real one. A goroutine, conn.transmit, moves the data on as the link permits.
type outbox struct {
	woken *waiter
	// unacknowledged is the fault that has lost the acknowledgment of the last flight. It and window belong to transmit.
	unacknowledged *impairment
	window         window

	mu sync.Mutex
	// active means that transmit runs, and that staging is open. Only transmit may then use the real socket for output.
	active  bool
	staging [2]int
	queue   []byte
	// small is the length of the queue before its first large write.
	small int
	// end, if set, ends the output after the queue.
	end func()
	// reset means that the queue is to be discarded.
	reset bool
	// delivered counts the bytes that have left the queue, and acknowledged those of which the sender knows that.
	delivered, acknowledged uint64
}

// flight is what the link carries next. One without bytes is the end of the connection.
type flight struct {
	bytes        int
	large, reset bool
}

// activateLocked starts transmit unless the route is ideal, and reports whether output has to go through the outbox.
func (c *conn) activateLocked(fd int) bool {
	o := &c.out
	if o.active {
		return true
	}
	if c.node.network.route(c.node, c.peer.node).isIdeal() || c.peer.released.Load() {
		return false
	}
	staging, err := socketPair()
	if err != nil {
		panic(err) // the test has run out of descriptors
	}
	o.staging = staging
	o.active = true
	go c.transmit(fd) // the end of the test heals all links
	return true
}

// send calls a writer's try with the socket that it should use.
func (c *conn) send(fd uintptr, try func(fd uintptr) bool) bool {
	o := &c.out
	o.mu.Lock()
	defer o.mu.Unlock()
	if !c.activateLocked(int(fd)) {
		defer c.peer.reading.wake() // only here: a reader and a writer that both wait would wake each other forever
		return try(fd)
	}
	defer o.fillLocked()
	return try(uintptr(o.staging[0]))
}

// endOutput calls end when the peer has got all output, and the news of its end.
func (c *conn) endOutput(fd int, end func()) {
	o := &c.out
	o.mu.Lock()
	active := c.activateLocked(fd)
	if active {
		o.end = end
	}
	o.mu.Unlock()
	if !active {
		end()
	}
}

// fillLocked moves what was written from the staging socket to the queue, as one write.
func (o *outbox) fillLocked() {
	before := len(o.queue)
	const piece = 4 << 10
	for len(o.queue) < queueMax {
		if cap(o.queue)-len(o.queue) < piece {
			o.queue = slices.Grow(o.queue, piece+len(o.queue)) // append grows by a quarter, and would copy the queue much more often
		}
		n, _ := syscall.Read(o.staging[1], o.queue[len(o.queue):len(o.queue)+piece]) // fails if there is nothing
		if n <= 0 {
			break
		}
		o.queue = o.queue[:len(o.queue)+n]
	}
	if o.small == before && len(o.queue)-before <= segmentMax {
		o.small = len(o.queue)
	}
}

// abort makes a closed connection send a reset in place of its remaining output.
func (o *outbox) abort() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.reset = true
	o.woken.wake()
}

// transmit runs until the outbox is empty.
func (c *conn) transmit(fd int) {
	for {
		f, more := c.nextFlight()
		if !more {
			return
		}
		switch {
		case !c.cross(&f):
		case f.bytes > 0:
			c.deliver(fd, f.bytes)
		default:
			c.deliverEnd(f.reset)
		}
	}
}

// nextFlight deactivates the outbox if there is nothing to send.
func (c *conn) nextFlight() (f flight, more bool) {
	i := c.node.network.route(c.node, c.peer.node).impairment
	o := &c.out
	o.mu.Lock()
	defer o.mu.Unlock()
	defer c.writing.wake()
	o.fillLocked()
	if o.reset || c.peer.released.Load() {
		o.queue = nil
		o.small = 0
	}
	switch {
	case len(o.queue) > 0 && (i == nil || i.fault == Slow):
		return flight{bytes: min(len(o.queue), o.window.size()), large: o.small == 0}, true
	case o.small > 0:
		return flight{bytes: min(o.small, lossyFlightMax)}, true
	case len(o.queue) > 0:
		return flight{bytes: min(len(o.queue), lossyFlightMax), large: true}, true
	case o.end != nil:
		return flight{reset: o.reset}, true
	}
	o.active = false
	_ = syscall.Close(o.staging[0])
	_ = syscall.Close(o.staging[1])
	return flight{}, false
}

// cross waits until a flight has crossed the link. It shortens a flight that a queue drops, and returns false if the flight
// is no longer to be sent.
func (c *conn) cross(f *flight) bool {
	o := &c.out
	var retry time.Time
	for losses := 0; ; {
		r := c.node.network.route(c.node, c.peer.node)
		o.mu.Lock()
		reset := o.reset
		o.mu.Unlock()
		switch {
		case reset != f.reset:
			return false
		case c.peer.released.Load():
			return f.bytes == 0
		case !r.ended && time.Now().Before(retry):
			select {
			case <-time.After(time.Until(retry)):
			case <-r.changed:
			case <-o.woken.woken:
			}
		case c.attempt(r, f):
			return true
		default:
			losses++
			retry = time.Now().Add(retransmitAfter(losses))
		}
	}
}

// attempt sends a flight, and reports whether it has arrived. If not, the sender has to wait for its timer.
func (c *conn) attempt(r route, f *flight) bool {
	o := &c.out
	i := r.impairment
	keepsItsMTU := i != nil && i.fault == RaisedMTU && !c.opened.After(i.began)
	if r.loses(f.large && !keepsItsMTU) || !f.reset && i != nil && o.unacknowledged == i && r.losesAcknowledgments() {
		return false
	}
	o.unacknowledged = nil
	if r.losesAcknowledgments() {
		o.unacknowledged = i
	}
	for {
		took, dropped := c.node.network.enqueue(r.queues, f.bytes)
		if !dropped {
			time.Sleep(took)
			o.window.grow(f.bytes)
			return true
		}
		noticed := f.bytes >= fastRetransmitMin
		o.window.shrink(f.bytes)
		f.bytes = min(f.bytes, o.window.size())
		if !noticed {
			return false
		}
		time.Sleep(took)
	}
}

// deliver moves bytes from the queue to the real socket. A peer that has closed its end responds with a reset.
func (c *conn) deliver(fd, bytes int) {
	o := &c.out
	for bytes > 0 {
		o.mu.Lock()
		n, err := syscall.Write(fd, o.queue[:bytes])
		full := errors.Is(err, syscall.EAGAIN) && !o.reset
		if err != nil {
			n = bytes // nobody will read them, unless the socket is only full
		}
		o.mu.Unlock()
		if c.peer.control(func(uintptr) {}) != nil {
			c.peer.out.abort()
		} else if full {
			<-o.woken.woken
			continue
		}
		o.mu.Lock()
		o.queue = o.queue[n:]
		o.delivered += uint64(n)
		o.small = max(o.small-n, 0)
		o.mu.Unlock()
		bytes -= n
		c.peer.reading.wake()
	}
}

func (c *conn) deliverEnd(reset bool) {
	o := &c.out
	o.mu.Lock()
	end := o.end
	o.end = nil
	o.mu.Unlock()
	if reset { // a Unix socket that is closed with unread data gives its peer ECONNRESET
		_ = c.peer.control(func(fd uintptr) { _, _ = syscall.Write(int(fd), []byte{0}) })
	}
	end()
}
