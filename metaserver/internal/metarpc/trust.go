package metarpc

import (
	"context"
	"net"

	"google.golang.org/grpc/peer"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// trustServer serves the Trust service: machines, users, settings and the audit log.
type trustServer struct {
	metav1.UnimplementedTrustServer
	s *Server
}

// isRemote reports whether a call comes from another machine. Both ends of a connection within one machine have the
// same address.
func isRemote(ctx context.Context) bool {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return false
	}
	from, _ := p.Addr.(*net.TCPAddr)
	own, _ := p.LocalAddr.(*net.TCPAddr)
	return from != nil && own != nil && !from.IP.IsLoopback() && !from.IP.Equal(own.IP)
}

// callerAddress returns the caller's address, without the port.
func callerAddress(ctx context.Context) string {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return ""
	}
	host, _, err := net.SplitHostPort(p.Addr.String())
	if err != nil {
		return p.Addr.String()
	}
	return host
}

// trustState returns the trust state that every daemon receives.
func (t *activeTerm) trustState() *metav1.TrustState {
	return clusterview.Trust(t.Topology.Cluster(), t.Credentials.State())
}

// invitation encodes the token with which a machine or user joins the cluster.
func (ts *trustServer) invitation(t *activeTerm, secret string) string {
	t.Addresses.Update()
	v := trust.Invitation{Metaservers: t.Addresses.Metaservers(), Secret: secret, Authority: t.Credentials.State().Pin()}
	return v.String()
}

// validSecondsMax bounds a lifetime in a request to 100 years, in seconds.
const validSecondsMax = 100 * 365 * 24 * 3600
