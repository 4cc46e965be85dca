package simnet

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// waiter is one direction of a connection, or the Accept of a listener.
type waiter struct {
	// turn is held during an operation. It is a channel, because the wait for a mutex stops the clock.
	turn chan struct{}
	// woken means that the operation should be tried again.
	woken    chan struct{}
	deadline atomic.Pointer[time.Time]
}

func newWaiter() *waiter {
	w := &waiter{turn: make(chan struct{}, 1), woken: make(chan struct{}, 1)}
	w.deadline.Store(&time.Time{})
	return w
}

func (w *waiter) wake() {
	select {
	case w.woken <- struct{}{}:
	default:
	}
}

func (w *waiter) setDeadline(t time.Time) {
	w.deadline.Store(&t)
	w.wake()
}

func (w *waiter) late() bool {
	deadline := w.deadline.Load()
	return !deadline.IsZero() && !time.Now().Before(*deadline)
}

// timeout returns a channel that is ready at the deadline, or nil without a deadline.
func (w *waiter) timeout() <-chan time.Time {
	deadline := w.deadline.Load()
	if deadline.IsZero() {
		return nil
	}
	return time.After(time.Until(*deadline))
}

// conn implements network.Conn. While its link is cut, it does not read, and Close leaves the socket open. What the
// peer writes meanwhile stays in the socket, like data that TCP has yet to deliver.
type conn struct {
	node               *Node
	address            netip.AddrPort
	peer               *conn
	dialed             bool // not accepted
	reading, writing   *waiter
	released, noLinger atomic.Bool
	out                outbox
	opened             time.Time

	mu sync.RWMutex // held shared during system calls
	fd int          // -1 after Close
}

func newConn(node *Node, fd int, address netip.AddrPort) *conn {
	return &conn{
		node: node, fd: fd, address: address, opened: time.Now(),
		reading: newWaiter(), writing: newWaiter(), out: outbox{woken: newWaiter()},
	}
}

// do calls try until it returns true, and waits for a change between two calls.
func (c *conn) do(w *waiter, try func(fd uintptr) bool) error {
	w.turn <- struct{}{}
	defer func() { <-w.turn }()
	for c.node.awaitRunning(); !w.late(); c.node.awaitRunning() {
		var blocked <-chan struct{}
		if w == c.reading {
			blocked = c.blocked()
		}
		done := false
		err := c.control(func(fd uintptr) {
			if w == c.writing {
				done = c.send(fd, try)
			} else if blocked == nil {
				done = try(fd)
				c.peer.writing.wake()
				c.peer.out.woken.wake()
			}
		})
		if done || err != nil {
			return err
		}
		select {
		case <-w.woken:
			if w == c.reading {
				time.Sleep(c.node.network.delay(c.node, c.peer.node))
			}
		case <-blocked:
		case <-w.timeout():
		}
	}
	return os.ErrDeadlineExceeded
}

// control calls f unless the connection is closed.
func (c *conn) control(f func(fd uintptr)) error {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.fd < 0 {
		return net.ErrClosed
	}
	f(uintptr(c.fd))
	return nil
}

func (c *conn) opError(op string, err error) error {
	if err == nil {
		return nil
	}
	return &net.OpError{Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}

func (c *conn) Read(b []byte) (int, error) {
	var n int
	var failed error
	err := c.do(c.reading, func(fd uintptr) bool {
		n, failed = syscall.Read(int(fd), b)
		return !errors.Is(failed, syscall.EAGAIN)
	})
	switch {
	case err != nil:
		return 0, c.opError("read", err)
	case failed != nil:
		return 0, c.opError("read", os.NewSyscallError("read", failed))
	case n == 0 && len(b) > 0:
		return 0, io.EOF
	}
	return n, nil
}

func (c *conn) Write(b []byte) (int, error) {
	var written int
	var failed error
	err := c.do(c.writing, func(fd uintptr) bool {
		failed = nil
		for written < len(b) && failed == nil {
			var n int
			n, failed = syscall.Write(int(fd), b[written:])
			written += max(n, 0)
		}
		return !errors.Is(failed, syscall.EAGAIN)
	})
	if err == nil {
		err = os.NewSyscallError("write", failed)
	}
	return written, c.opError("write", err)
}

func (c *conn) Close() error {
	c.mu.Lock()
	fd := c.fd
	c.fd = -1
	c.mu.Unlock()
	if fd < 0 {
		return c.opError("close", net.ErrClosed)
	}
	c.wakeAll()
	c.endOutput(fd, func() { c.releaseAfterCut(fd) })
	if c.noLinger.Load() {
		c.out.abort()
	}
	return nil
}

func (c *conn) releaseAfterCut(fd int) {
	if c.blocked() == nil {
		c.release(fd)
		return
	}
	go func() { // the end of the test heals all links
		for changed := c.blocked(); changed != nil; changed = c.blocked() {
			<-changed
		}
		c.release(fd)
	}()
}

// release closes the socket, which tells the peer.
func (c *conn) release(fd int) {
	c.released.Store(true)
	_ = syscall.Shutdown(fd, syscall.SHUT_RDWR) // a child process has a copy of the descriptor until its exec
	_ = syscall.Close(fd)
	n := c.node.network
	n.mu.Lock()
	delete(n.conns, c)
	n.mu.Unlock()
	c.wakeAll()
}

// blocked is Network.blocked for the connection's link. A cut does not hide an end that has already arrived.
func (c *conn) blocked() <-chan struct{} {
	if c.peer.released.Load() {
		return nil
	}
	if c.dialed {
		return c.node.network.blocked(c.node, c.peer.node)
	}
	return c.node.network.blocked(c.peer.node, c.node)
}

func (c *conn) CloseWrite() error {
	return c.opError("close", c.control(func(fd uintptr) {
		c.endOutput(int(fd), func() {
			_ = syscall.Shutdown(int(fd), syscall.SHUT_WR) // cannot fail on an open Unix socket
			c.wakeAll()
		})
	}))
}

func (c *conn) wakeAll() {
	c.reading.wake()
	c.writing.wake()
	c.peer.reading.wake()
	c.peer.writing.wake()
	c.peer.out.woken.wake()
}

func (c *conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

func (c *conn) SetReadDeadline(t time.Time) error {
	return c.opError("set", c.control(func(uintptr) { c.reading.setDeadline(t) }))
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	return c.opError("set", c.control(func(uintptr) { c.writing.setDeadline(t) }))
}

// SetLinger with 0 makes Close discard the data that a Fault has held up, and send a reset. It has no effect on other links.
func (c *conn) SetLinger(seconds int) error {
	c.noLinger.Store(seconds == 0)
	return nil
}

func (c *conn) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(c.address) }
func (c *conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.peer.address) }

func (c *conn) SyscallConn() (syscall.RawConn, error) { return rawConn{c}, nil }

// rawConn implements syscall.RawConn.
type rawConn struct{ c *conn }

func (r rawConn) Control(f func(fd uintptr)) error {
	return r.c.opError("raw-control", r.c.control(f))
}

func (r rawConn) Read(f func(fd uintptr) bool) error {
	return r.c.opError("raw-read", r.c.do(r.c.reading, f))
}

func (r rawConn) Write(f func(fd uintptr) bool) error {
	return r.c.opError("raw-write", r.c.do(r.c.writing, f))
}
