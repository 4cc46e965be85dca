package metarpc

import (
	"net"
	"testing"

	"google.golang.org/grpc/peer"
)

// TestElsewhere: a caller on the metaserver's machine is told from one on another machine.
func TestElsewhere(t *testing.T) {
	for _, c := range []struct {
		from, own string
		want      bool
	}{
		{"127.0.0.1", "127.0.0.1", false},
		{"::1", "::1", false},
		{"127.0.0.2", "127.0.0.1", false},
		{"10.0.0.1", "10.0.0.1", false},
		{"10.0.0.2", "10.0.0.1", true},
		{"fd00::2", "fd00::1", true},
	} {
		p := &peer.Peer{Addr: &net.TCPAddr{IP: net.ParseIP(c.from)}, LocalAddr: &net.TCPAddr{IP: net.ParseIP(c.own)}}
		if got := isRemote(peer.NewContext(t.Context(), p)); got != c.want {
			t.Errorf("from %s to %s: %v", c.from, c.own, got)
		}
	}
	if isRemote(t.Context()) {
		t.Error("a call without a connection comes from elsewhere")
	}
}
