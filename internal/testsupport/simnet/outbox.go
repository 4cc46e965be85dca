package simnet

import (
	"errors"
	"sync"
	"syscall"
	"time"
)

const (
	// flightMax is the data that is lost or delivered together.
	flightMax = 4 * segmentMax
	// queueMax limits outbox.queue. The staging socket holds about as much again.
	queueMax = 256 << 10
	// These are Linux's times until a retransmission, of data and of a handshake.
	retransmitMin, handshakeMin, retransmitMax = 200 * time.Millisecond, time.Second, 2 * time.Minute
)

// outbox is the send buffer of a connection on a link with a Fault. Writers make their own system calls, so they get a
// staging socket in place of the real one. A goroutine, conn.transmit, moves the data on as the link permits.
type outbox struct {
	woken *waiter
	// unacknowledged is the fault that has lost the acknowledgment of the last flight. It belongs to transmit.
	unacknowledged *impairment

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

// activateLocked starts transmit if the link has a fault, and reports whether output has to go through the outbox.
func (c *conn) activateLocked(fd int) bool {
	o := &c.out
	if o.active {
		return true
	}
	if i, _ := c.node.network.impairment(c.node, c.peer.node); i == nil || c.peer.released.Load() {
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
	var buffer [4 << 10]byte
	for len(o.queue) < queueMax {
		n, _ := syscall.Read(o.staging[1], buffer[:]) // fails if there is nothing
		if n <= 0 {
			break
		}
		o.queue = append(o.queue, buffer[:n]...)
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
		case !c.cross(f):
		case f.bytes > 0:
			c.deliver(fd, f.bytes)
		default:
			c.deliverEnd(f.reset)
		}
	}
}

// nextFlight deactivates the outbox if there is nothing to send.
func (c *conn) nextFlight() (f flight, more bool) {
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
	case o.small > 0:
		return flight{bytes: min(o.small, flightMax)}, true
	case len(o.queue) > 0:
		return flight{bytes: min(len(o.queue), flightMax), large: true}, true
	case o.end != nil:
		return flight{reset: o.reset}, true
	}
	o.active = false
	_ = syscall.Close(o.staging[0])
	_ = syscall.Close(o.staging[1])
	return flight{}, false
}

// cross waits until a flight has crossed the link. It returns false if the flight is no longer to be sent.
func (c *conn) cross(f flight) bool {
	o := &c.out
	from, to := c.node, c.peer.node
	var failed *impairment // has lost the last attempt
	var retry time.Time
	backoff := retransmitMin
	for {
		i, changed := from.network.impairment(from, to)
		o.mu.Lock()
		reset := o.reset
		o.mu.Unlock()
		switch {
		case reset != f.reset:
			return false
		case c.peer.released.Load():
			return f.bytes == 0
		case i == nil, i.fault == RaisedMTU && !c.opened.After(i.began):
			return true
		case i == failed && time.Now().Before(retry):
			select {
			case <-time.After(time.Until(retry)):
			case <-changed:
			case <-o.woken.woken:
			}
		case i.loses(from, to, f.large) || !f.reset && o.unacknowledged == i && i.isDown(to, from):
			failed = i
			retry = time.Now().Add(backoff)
			backoff = min(2*backoff, retransmitMax)
		default:
			o.unacknowledged = nil
			if i.isDown(to, from) {
				o.unacknowledged = i
			}
			time.Sleep(i.occupy(from, to, f.bytes))
			return true
		}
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
