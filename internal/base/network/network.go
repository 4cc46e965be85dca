// Package network opens ashlar's TCP connections. It is the seam at which tests put in a simulated network: see simnet.
package network

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync/atomic"
	"syscall"
	"time"
)

// Conn is the part of *net.TCPConn that ashlar uses.
type Conn interface {
	net.Conn
	syscall.Conn
	SetLinger(seconds int) error
	CloseWrite() error
}

// Listener is the part of *net.TCPListener that ashlar uses. Accept returns a Conn.
type Listener interface {
	net.Listener
	syscall.Conn
	SetDeadline(t time.Time) error
}

// Network opens connections. Addresses have the form HOST:PORT.
type Network interface {
	// Dial connects to address with the options in d, and returns a Conn.
	Dial(ctx context.Context, d *net.Dialer, address string) (net.Conn, error)
	// Listen accepts connections at address.
	Listen(address string) (Listener, error)
	// Links returns the IP addresses of this machine, each with the state of its interface.
	Links() (map[netip.Addr]Link, error)
}

// TCP is the network of the operating system.
type TCP struct{}

// Dial implements Network.
func (TCP) Dial(ctx context.Context, d *net.Dialer, address string) (net.Conn, error) {
	return d.DialContext(ctx, "tcp", address)
}

// Listen implements Network.
func (TCP) Listen(address string) (Listener, error) {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return nil, err
	}
	return l.(*net.TCPListener), nil
}

// replacement is nil unless Replace has been called.
var replacement atomic.Pointer[Network]

// Replace makes this process use n instead of TCP.
func Replace(n Network) { replacement.Store(&n) }

func current() Network {
	if n := replacement.Load(); n != nil {
		return *n
	}
	return TCP{}
}

// Dial connects to address.
func Dial(ctx context.Context, d *net.Dialer, address string) (net.Conn, error) {
	return current().Dial(ctx, d, address)
}

// Listen listens at address.
func Listen(address string) (Listener, error) { return current().Listen(address) }

// ListenAhead listens at an address that the machine does not have yet. Connections arrive once it does.
func ListenAhead(address string) (Listener, error) {
	config := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		var err error
		failed := c.Control(func(fd uintptr) { err = syscall.SetsockoptInt(int(fd), syscall.SOL_IP, syscall.IP_FREEBIND, 1) }) // also for IPv6
		return errors.Join(failed, err)
	}}
	l, err := config.Listen(context.Background(), "tcp", address)
	if err != nil {
		return nil, err
	}
	return l.(*net.TCPListener), nil
}

// Dialer returns a function for grpc.WithContextDialer that calls Dial.
func Dialer(d *net.Dialer) func(ctx context.Context, address string) (net.Conn, error) {
	return func(ctx context.Context, address string) (net.Conn, error) { return Dial(ctx, d, address) }
}

// HTTPDialer returns a function for http.Transport.DialContext that calls Dial.
func HTTPDialer(d *net.Dialer) func(ctx context.Context, _, address string) (net.Conn, error) {
	return func(ctx context.Context, _, address string) (net.Conn, error) { return Dial(ctx, d, address) }
}
