// Package relay passes the service Scrub on to chunkservers, which know no tokens.
package relay

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// relayTimeout bounds a call to a chunkserver. Callers give an attempt up after 4 s.
	relayTimeout = 3500 * time.Millisecond
	// relayReplyMax bounds its answer: the digests of all chunks of a replica.
	relayReplyMax = 64 << 20
)

// Server serves the service Scrub at a metaserver.
type Server struct {
	chunkv1.UnimplementedScrubServer
	// Identity shows this machine to the chunkservers; it may be nil.
	Identity *trust.Identity
	// Term returns the chunkservers and the audit log of a call's term.
	Term func(context.Context) (*topology.Chunkservers, *metastore.Audit)
}

// Scrub implements chunkv1.ScrubServer.
func (r *Server) Scrub(ctx context.Context, q *chunkv1.ScrubRequest) (*chunkv1.ScrubReply, error) {
	out := &chunkv1.ScrubReply{}
	return out, r.relay(ctx, chunkv1.Scrub_Scrub_FullMethodName, q, out)
}

// Digest implements chunkv1.ScrubServer.
func (r *Server) Digest(ctx context.Context, q *chunkv1.DigestRequest) (*chunkv1.DigestReply, error) {
	out := &chunkv1.DigestReply{}
	return out, r.relay(ctx, chunkv1.Scrub_Digest_FullMethodName, q, out)
}

// relayed is a request for a chunkserver.
type relayed interface {
	GetChunkserver() uint64
	GetStart() bool
}

func (r *Server) relay(ctx context.Context, method string, q relayed, out any) error {
	chunkservers, audit := r.Term(ctx)
	address := chunkservers.Addresses()[layout.ChunkserverID(q.GetChunkserver())]
	if address == "" {
		return apierr.New(apierr.NotFound, "there is no chunkserver %d: see ashlar chunkserver list", q.GetChunkserver())
	}
	if q.GetStart() { // first, because the work may start although the call fails or is canceled
		if err := audit.Note(ctx); err != nil {
			return err
		}
	}
	conn, err := grpc.NewClient("passthrough:///"+address, r.Identity.DialOptions(trust.Chunkserver)...)
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // nothing is lost
	call, cancel := context.WithTimeout(ctx, relayTimeout)
	defer cancel()
	err = conn.Invoke(call, method, q, out, grpc.MaxCallRecvMsgSize(relayReplyMax))
	if code := status.Code(err); code == codes.Unavailable || code == codes.DeadlineExceeded { // the caller would take it for this metaserver's
		return status.Error(codes.Aborted, metaclient.Unanswered(err))
	}
	return err
}
