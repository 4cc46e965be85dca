package simnet

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"
)

// backlogMax limits the connections that a listener has not accepted yet.
const backlogMax = 1024

// listener implements network.Listener.
type listener struct {
	network *Network
	address netip.AddrPort
	backlog chan *conn
	closed  chan struct{}
	accept  *waiter
}

func newListener(n *Network, address netip.AddrPort) *listener {
	return &listener{network: n, address: address, backlog: make(chan *conn, backlogMax), closed: make(chan struct{}), accept: newWaiter()}
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.address) }

func (l *listener) Accept() (net.Conn, error) {
	for !l.accept.late() {
		select {
		case c := <-l.backlog:
			return c, nil
		case <-l.closed:
			return nil, opError("accept", l.address, net.ErrClosed)
		case <-l.accept.woken:
		case <-l.accept.timeout():
		}
	}
	return nil, opError("accept", l.address, os.ErrDeadlineExceeded)
}

func (l *listener) SetDeadline(t time.Time) error {
	l.accept.setDeadline(t)
	return nil
}

// SyscallConn fails, so a simulated gateway cannot hand its portals to another process.
func (l *listener) SyscallConn() (syscall.RawConn, error) { return nil, errors.ErrUnsupported }

func (l *listener) Close() error {
	if !l.unregister() {
		return opError("close", l.address, net.ErrClosed)
	}
	close(l.closed)
	for {
		select {
		case c := <-l.backlog:
			_ = c.Close() // a kill may have closed it
		default:
			return nil
		}
	}
}

// unregister frees the address, and reports whether the listener still had it.
func (l *listener) unregister() bool {
	n := l.network
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.listeners[l.address] != l {
		return false
	}
	delete(n.listeners, l.address)
	return true
}
