package trustrpc

import (
	"context"
	"net"

	"google.golang.org/grpc/peer"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Term is the part of the active metaserver's term that calls use.
type Term struct {
	Credentials *auth.Credentials
	Topology    *topology.Topology
	Audit       *metastore.Audit
	// Level is the level of the cluster.
	Level level.Level
	// Repeated tells whether an error only shows that an earlier attempt of the call has made its change.
	Repeated func(error) bool
}

// Options configure a Server.
type Options struct {
	// Identity logs and counts refusals.
	Identity *trust.Identity
	// Term returns the term of a call.
	Term func(context.Context) Term
	// Metaservers returns the addresses of the metaservers, this one first.
	Metaservers func() []string
	// Upgrade raises the level and ends the term. Its error has the caller repeat the call, or names the obstacles.
	Upgrade func(context.Context) error
}

// Server serves the service Trust.
type Server struct {
	metav1.UnimplementedTrustServer
	o Options
}

// New makes a Server.
func New(o Options) *Server { return &Server{o: o} }

// IsRemote tells whether a call comes from another machine. Both ends of a connection within one machine have the
// same address.
func IsRemote(ctx context.Context) bool {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return false
	}
	from, _ := p.Addr.(*net.TCPAddr)
	own, _ := p.LocalAddr.(*net.TCPAddr)
	return from != nil && own != nil && !from.IP.IsLoopback() && !from.IP.Equal(own.IP)
}

// CallerAddress returns the address of the caller, without port.
func CallerAddress(ctx context.Context) string {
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
func (t *Term) trustState() *metav1.TrustState {
	return clusterview.Trust(t.Topology.Cluster(), t.Credentials.State())
}

// invitation returns the string for a machine or user to join the cluster by a secret.
func (s *Server) invitation(t *Term, secret string) string {
	v := trust.Invitation{Metaservers: s.o.Metaservers(), Secret: secret, Authority: t.Credentials.State().Pin()}
	return v.String()
}

// validSecondsMax bounds a time in a request, in seconds: 100 years.
const validSecondsMax = 100 * 365 * 24 * 3600
