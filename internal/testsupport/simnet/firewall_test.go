package simnet

import (
	"net"
	"os"
	"testing"
	"time"
)

func TestFirewallHasOneDirection(t *testing.T) {
	Test(t, func(t *testing.T) {
		l := newLink(t)
		send := func(from, to net.Conn) error {
			from.Write([]byte{1})
			to.SetReadDeadline(time.Now().Add(time.Second))
			_, err := to.Read(make([]byte, 1))
			return err
		}
		Current().Firewall(l.server, l.client)
		wantError(t, send(l.near, l.far), nil)
		wantError(t, send(l.far, l.near), nil)
		_, err := l.dial(t)
		wantError(t, err, nil)

		Current().Heal()
		Current().Firewall(l.client, l.server)
		wantError(t, send(l.near, l.far), os.ErrDeadlineExceeded)
		wantError(t, send(l.far, l.near), os.ErrDeadlineExceeded)
		_, err = l.dial(t)
		wantError(t, err, os.ErrDeadlineExceeded)
	})
}
