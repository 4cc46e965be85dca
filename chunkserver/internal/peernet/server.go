package peernet

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	raftv1 "github.com/ashlar-storage/ashlar/api/raft/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

const (
	// readTimeout bounds one ReadBlocks.
	readTimeout = 2 * time.Second
	// readMax limits the length of one ReadBlocks, in bytes.
	readMax = 1 << 20
)

// check rejects a caller that is lost or has another version or cluster, and every caller before Bind.
func (n *Net) check(version uint32, cluster []byte, from uint64) (Host, error) {
	h := n.host.Load()
	switch {
	case version != Version:
		return nil, status.Errorf(codes.FailedPrecondition, "peernet: version %d, this is %d", version, Version)
	case !bytes.Equal(cluster, n.cfg.Cluster[:]):
		return nil, status.Errorf(codes.FailedPrecondition, "peernet: cluster %.16x, this is %x", cluster, n.cfg.Cluster)
	case n.lost.refuses(layout.ChunkserverID(from)):
		return nil, status.Errorf(codes.PermissionDenied, "peernet: %v", errLost)
	case h == nil:
		return nil, status.Error(codes.Unavailable, "peernet: not ready")
	}
	return *h, nil
}

// Streams returns the services for the streams of other chunkservers.
func (n *Net) Streams() map[stream.Purpose]stream.Service {
	check := func(h *stream.Hello) error {
		switch {
		case h.From == 0 || h.To == 0:
			return stream.Refuse(stream.BadChunkserver, "from chunkserver %d to %d", h.From, h.To)
		case n.lost.has(h.From):
			return stream.Refuse(stream.Forbidden, "%v", errLost)
		case n.host.Load() == nil:
			return stream.Refuse(stream.NotReady, "not ready")
		}
		return nil
	}
	return map[stream.Purpose]stream.Service{
		stream.RaftControl:  {Max: controlMax, Check: check, Serve: n.serve},
		stream.RaftData:     {Max: payloadMax, Check: check, Serve: n.serve},
		stream.RaftSnapshot: {Max: partHeader + blockstore.PartMax, Check: check, Serve: n.receiveSnapshot},
	}
}

// serve receives the batches of a stream.
func (n *Net) serve(ctx context.Context, conn *stream.Conn) {
	host := *n.host.Load()
	in := &incoming{}
	ctx, done := n.lost.watch(ctx, conn.From)
	defer done()
	_ = conn.Run(ctx, silence{}, func(b []byte) error { // the other end knows why
		defer in.reset() // nothing may point to b any more, unless it is kept
		if n.lost.has(conn.From) {
			return errLost
		}
		if err := in.receive(b, conn.Buffer()); err != nil {
			return fmt.Errorf("peernet: %w", err)
		}
		n.received(conn.From, in.messages)
		host.Deliver(conn.From, in.messages)
		return nil
	}, nil)
}

// silence is the source of a stream on which the server sends no messages.
type silence struct{}

func (silence) Next() *stream.Frame { return nil }

// Service is the gRPC side of a Net.
type Service struct {
	raftv1.UnimplementedRaftServer
	n *Net
}

// Service returns the server to register as raftv1.RaftServer.
func (n *Net) Service() *Service { return &Service{n: n} }

// ReadBlocks reads blocks of the local replica.
func (s *Service) ReadBlocks(ctx context.Context, r *raftv1.ReadBlocksRequest) (*raftv1.ReadBlocksReply, error) {
	return s.n.readBlocks(ctx, r)
}

// accept starts receiving the raft snapshot that its first part announces.
func (n *Net) accept(part *raftv1.ImagePart) (*multiraft.Incoming, error) {
	h, err := n.check(part.GetVersion(), part.GetCluster(), part.GetChunkserver())
	if err != nil {
		return nil, err
	}
	m := multiraft.Message{Copyset: layout.CopysetID(part.GetCopyset()), ImageBytes: int64(part.GetTotalBytes())}
	own := batchSpace()
	if m.Raft, err = own.decode(part.GetMessage()); err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "peernet: %v", err)
	}
	in, err := h.ReceiveImage(m)
	if err != nil {
		return nil, status.Errorf(codes.FailedPrecondition, "peernet: %v", err)
	}
	return in, nil
}

// readBlocks reads blocks of the local replica.
func (n *Net) readBlocks(ctx context.Context, r *raftv1.ReadBlocksRequest) (*raftv1.ReadBlocksReply, error) {
	h, err := n.check(r.GetVersion(), r.GetCluster(), r.GetChunkserver())
	if err != nil {
		return nil, err
	}
	if r.GetOffset()%layout.BlockSize != 0 || r.GetLength()%layout.BlockSize != 0 || r.GetLength() == 0 || r.GetLength() > readMax {
		return nil, status.Errorf(codes.InvalidArgument, "peernet: %d bytes at %d", r.GetLength(), r.GetOffset())
	}
	g := h.Group(layout.CopysetID(r.GetCopyset()))
	if g == nil {
		return nil, status.Errorf(codes.NotFound, "peernet: no peer of copyset %d", r.GetCopyset())
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	ch := layout.ChunkID{Volume: layout.VolumeID(r.GetVolume()), Index: r.GetChunk()}
	var c apply.Copy
	if n := r.GetContentVersion(); n != 0 {
		c, err = g.ReadVersion(n, ch, r.GetOffset(), r.GetLength())
	} else {
		c, err = g.ReadBlocks(ctx, ch, r.GetOffset(), r.GetLength(), r.GetMinApplied())
	}
	switch {
	case g.OtherHistory():
		return nil, status.Errorf(codes.FailedPrecondition, "peernet: %v", apply.ErrTwoHistories)
	case r.GetMinApplied() != 0 && r.GetSalvage() != g.Salvage():
		return nil, status.Errorf(codes.FailedPrecondition, "peernet: the replica has salvage %d, not %d", g.Salvage(), r.GetSalvage())
	case apply.Unreadable(err):
		return nil, status.Errorf(codes.Aborted, "peernet: %v", err)
	case apply.LacksCopy(err):
		return nil, status.Errorf(codes.DataLoss, "peernet: %v", err)
	case err != nil:
		return nil, status.Errorf(codes.Unavailable, "peernet: %v", err)
	}
	reply := &raftv1.ReadBlocksReply{
		Data: c.Data, Crcs: c.CRCs, Applied: c.Through, Chunkserver: uint64(n.cfg.Self),
		ReplicaIndex: c.At.Index, ReplicaTerm: c.At.Term, ReplicaSalvage: c.At.Salvage,
		UnchangedFrom: c.Span.First, UnchangedThrough: c.Span.Last,
	}
	for _, f := range c.Found {
		reply.Found = append(reply.Found, &raftv1.Comparison{Index: f.Index, Differs: f.Differs, Written: f.Written})
	}
	return reply, nil
}
