package metarpc

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// relayTimeout bounds a call to a chunkserver. Callers abandon an attempt after 4 s.
	relayTimeout = 3500 * time.Millisecond
	// relayReplyMax bounds the response, which can hold the digests of all chunks of a replica.
	relayReplyMax = 64 << 20
)

// scrubServer relays the Scrub service to chunkservers, which cannot check tokens.
type scrubServer struct {
	chunkv1.UnimplementedScrubServer
	s *Server
}

// Scrub implements chunkv1.ScrubServer.
func (r *scrubServer) Scrub(ctx context.Context, q *chunkv1.ScrubRequest) (*chunkv1.ScrubReply, error) {
	out := &chunkv1.ScrubReply{}
	return out, r.relay(ctx, chunkv1.Scrub_Scrub_FullMethodName, q, out)
}

// Digest implements chunkv1.ScrubServer.
func (r *scrubServer) Digest(ctx context.Context, q *chunkv1.DigestRequest) (*chunkv1.DigestReply, error) {
	out := &chunkv1.DigestReply{}
	return out, r.relay(ctx, chunkv1.Scrub_Digest_FullMethodName, q, out)
}

// relayed is a request for a chunkserver.
type relayed interface {
	GetChunkserver() uint64
	GetStart() bool
}

func (r *scrubServer) relay(ctx context.Context, method string, q relayed, out any) error {
	t := termOf(ctx)
	address := t.Topology.Chunkservers.Addresses()[layout.ChunkserverID(q.GetChunkserver())]
	if address == "" {
		return apierr.New(apierr.NotFound, "there is no chunkserver %d: see ashlar chunkserver list", q.GetChunkserver())
	}
	if q.GetStart() { // first, because the work may start although the call fails or is canceled
		if err := t.Audit.Note(ctx); err != nil {
			return err
		}
	}
	conn, err := grpc.NewClient("passthrough:///"+address, r.s.o.Identity.DialOptions(trust.Chunkserver)...)
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // nothing is lost
	call, cancel := context.WithTimeout(ctx, relayTimeout)
	defer cancel()
	err = conn.Invoke(call, method, q, out, grpc.MaxCallRecvMsgSize(relayReplyMax))
	if code := status.Code(err); code == codes.Unavailable || code == codes.DeadlineExceeded { // the caller would blame this metaserver
		return status.Error(codes.Aborted, metaclient.Unanswered(err))
	}
	return err
}
