package metarpc

import (
	"context"
	"net"

	"google.golang.org/grpc/peer"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// trustServer serves the service Trust: machines, users, settings and the audit log.
type trustServer struct {
	metav1.UnimplementedTrustServer
	s *Server
}

// isRemote tells whether a call comes from another machine. Both ends of a connection within one machine have the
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

// callerAddress returns the address of the caller, without port.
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

// trustState returns the state that each daemon has to know.
func (t *activeTerm) trustState() *metav1.TrustState {
	return clusterview.Trust(t.Topology.Cluster(), t.Credentials.State())
}

// invitation returns the string for a machine or user to join the cluster by a secret.
func (ts *trustServer) invitation(t *activeTerm, secret string) string {
	v := trust.Invitation{Metaservers: ts.s.metaserverAddresses(), Secret: secret, Authority: t.Credentials.State().Pin()}
	return v.String()
}

// validSecondsMax bounds a time in a request, in seconds: 100 years.
const validSecondsMax = 100 * 365 * 24 * 3600
