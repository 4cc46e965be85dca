package testenv

import (
	"context"
	"net"
	"syscall"
)

// otherUser is the id of nobody.
const otherUser = 65534

// DialAsOtherUser connects to a test's server with a socket that belongs to another user. It needs root. It has the
// signature of http.Transport.DialContext.
func DialAsOtherUser(ctx context.Context, network, address string) (net.Conn, error) {
	d := net.Dialer{Control: func(_, _ string, c syscall.RawConn) (err error) {
		if failed := c.Control(func(fd uintptr) { err = syscall.Fchown(int(fd), otherUser, otherUser) }); failed != nil {
			return failed
		}
		return err
	}}
	return d.DialContext(ctx, network, address)
}
