package metarpc

import (
	"context"
	"slices"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/metaserver/internal/trustrpc"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// newTrust returns the service Trust of a Server.
func newTrust(s *Server) *trustrpc.Server {
	return trustrpc.New(trustrpc.Options{
		Identity: s.o.Identity, Term: trustTerm, Metaservers: s.metaserverAddresses,
		Upgrade: func(ctx context.Context) error {
			_, err := (&clusterCalls{s}).FinishUpgrade(ctx, nil)
			return err
		},
	})
}

// trustTerm returns the term of a call of the service Trust.
func trustTerm(ctx context.Context) trustrpc.Term {
	t := termOf(ctx)
	return trustrpc.Term{
		Credentials: t.Credentials, Topology: t.Topology, Audit: t.Audit, Level: t.Level, Repeated: func(err error) bool { return alreadyApplied(ctx, err) },
	}
}

// relayTerm returns the term of a call of the service Scrub.
func relayTerm(ctx context.Context) (*topology.Chunkservers, *metastore.Audit) {
	t := termOf(ctx)
	return t.Topology.Chunkservers, t.Audit
}

// metaserverAddresses returns the addresses of the metaservers, this one first.
func (s *Server) metaserverAddresses() []string {
	out := []string{s.o.Address}
	for _, c := range s.o.Candidates() {
		if !slices.Contains(out, c.Address) {
			out = append(out, c.Address)
		}
	}
	return out
}

// standbyError answers a call outside of a term. A caller whose token can not be checked does not hear of hindrances.
func (s *Server) standbyError(ctx context.Context, method string, request any) error {
	switch sure, err := trustrpc.AdmitToStandby(ctx, s.o.Identity, method, request); {
	case err != nil:
		return err
	case !sure && s.o.Blocker() != "":
		return s.notActiveFor("ashlar cluster status tells the reason to root on its machine")
	}
	return s.notActive()
}

// outsideTerm serves a stream that needs no term.
func (s *Server) outsideTerm(srv any, stream grpc.ServerStream, method string, next grpc.StreamHandler) error {
	var c *auth.Credentials
	if t := s.enter(); t != nil {
		c = t.Credentials
		t.calls.Done()
	}
	ctx, err := trustrpc.Admit(stream.Context(), s.o.Identity, c, method, nil)
	if err != nil {
		return err
	}
	return next(srv, &admitted{s.reauthorizing(stream, c, method), ctx})
}

// admitted is a stream with the context of its admission.
type admitted struct {
	grpc.ServerStream
	ctx context.Context
}

func (a *admitted) Context() context.Context { return a.ctx }

// ownChunkserver refuses the heartbeat of a chunkserver that is on record for another machine. A disk that has moved
// registers then, which proves that the machine has the directory.
func (n *nodeServer) ownChunkserver(ctx context.Context, id uint64) error {
	caller, s := trust.CallerOf(ctx), termOf(ctx).Credentials.State()
	if own, ok := s.Chunkservers[id]; !ok || own == caller.ID || s.Access != auth.AccessClosed {
		return nil
	}
	return n.s.o.Identity.Refuse(&caller, "ChunkserverHeartbeat",
		apierr.New(apierr.NotFound, "chunkserver %d is on record for another machine than %q: register first", id, caller.Name))
}

// bind records the machine of a chunkserver. After a failure the next heartbeat does.
func (n *nodeServer) bind(ctx context.Context, id layout.ChunkserverID) {
	if err := termOf(ctx).Credentials.Bind(ctx, uint64(id), trust.CallerOf(ctx).ID); err != nil {
		n.s.o.Log.Debug("the machine of a chunkserver is not on record yet", zap.Error(err))
	}
}
