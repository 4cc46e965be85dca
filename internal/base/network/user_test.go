package network_test

import (
	"context"
	"net"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// connect returns both ends of a connection to host, which has been accepted at a wildcard or at host itself.
func connect(t *testing.T, listen, host string, dial func(context.Context, string, string) (net.Conn, error)) (dialed, accepted net.Conn) {
	t.Helper()
	l, err := net.Listen("tcp", net.JoinHostPort(listen, "0"))
	if err != nil {
		t.Skip("this machine lacks the address:", err)
	}
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	if dialed, err = dial(t.Context(), "tcp", net.JoinHostPort(host, port)); err != nil {
		t.Fatal(err)
	}
	if accepted, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = dialed.Close(), accepted.Close() })
	return dialed, accepted
}

func TestFromOwnUser(t *testing.T) {
	for _, c := range []struct{ listen, host string }{{"127.0.0.1", "127.0.0.1"}, {"", "127.0.0.1"}, {"::1", "::1"}} {
		t.Run(c.listen+" "+c.host, func(t *testing.T) {
			dialed, accepted := connect(t, c.listen, c.host, new(net.Dialer).DialContext)
			if !network.FromOwnUser(accepted) {
				t.Error("this process is not recognized")
			}
			_ = dialed.Close()
			if network.FromOwnUser(accepted) {
				t.Error("a closed socket, which the kernel lists as root's, is recognized")
			}
		})
	}
}

func TestFromOtherUser(t *testing.T) {
	testenv.Need(t, testenv.Root)
	if _, accepted := connect(t, "127.0.0.1", "127.0.0.1", testenv.DialAsOtherUser); network.FromOwnUser(accepted) {
		t.Error("another user is taken for this one")
	}
}
