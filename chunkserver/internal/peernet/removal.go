package peernet

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	raftv1 "github.com/ashlar-storage/ashlar/api/raft/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// CheckRemoval asks a voter whether a replica may be deleted; see multiraft.Transport.
func (n *Net) CheckRemoval(ctx context.Context, to layout.ChunkserverID, q multiraft.Removal) error {
	p := n.reach(to)
	if p == nil {
		return fmt.Errorf("peernet: no address of chunkserver %d", to)
	}

	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	r, err := raftv1.NewRaftClient(p.bulk).CheckRemoval(ctx, &raftv1.CheckRemovalRequest{
		Version: Version, Cluster: n.cfg.Cluster[:], Chunkserver: uint64(n.cfg.Self),
		Copyset: uint64(q.Copyset), Peer: uint64(q.Peer), Applied: q.Applied, Salvage: q.Salvage, Start: q.Start,
	})

	switch {
	case err != nil:
		return fmt.Errorf("peernet: %w", err)
	case layout.ChunkserverID(r.GetChunkserver()) != to || n.lost.has(to):
		return fmt.Errorf("peernet: a lost or different chunkserver responded at the address of chunkserver %d", to)
	case r.GetAllowed():
		return nil
	case r.GetUnreadable():
		return unreadableError(r.GetError())
	case r.GetError() != "":
		return errors.New(r.GetError())
	}
	return multiraft.ErrChecking
}

// unreadableError is another chunkserver's text for an apply.ErrUnreadable.
type unreadableError string

func (e unreadableError) Error() string { return string(e) }
func (e unreadableError) Unwrap() error { return apply.ErrUnreadable }

// CheckRemoval reports whether the local replica has every block that a former peer's replica could supply.
func (s *Service) CheckRemoval(_ context.Context, r *raftv1.CheckRemovalRequest) (*raftv1.CheckRemovalReply, error) {
	h, err := s.n.check(r.GetVersion(), r.GetCluster(), r.GetChunkserver())
	if err != nil {
		return nil, err
	}
	g := h.Group(layout.CopysetID(r.GetCopyset()))
	if g == nil {
		return nil, status.Errorf(codes.NotFound, "peernet: no peer of copyset %d", r.GetCopyset())
	}

	err = g.CheckRemoval(multiraft.Removal{
		Copyset: g.ID(), Peer: layout.PeerID(r.GetPeer()), Chunkserver: layout.ChunkserverID(r.GetChunkserver()),
		Applied: r.GetApplied(), Salvage: r.GetSalvage(), Start: r.GetStart(),
	})

	reply := &raftv1.CheckRemovalReply{Allowed: err == nil, Unreadable: errors.Is(err, apply.ErrUnreadable), Chunkserver: uint64(s.n.cfg.Self)}
	if err != nil && !errors.Is(err, multiraft.ErrChecking) {
		reply.Error = strings.ToValidUTF8(err.Error(), "?")
	}
	return reply, nil
}

// readError converts the error of the call ReadBlocks.
func readError(err error) error {
	switch s := status.Convert(err); s.Code() {
	case codes.Aborted:
		return unreadableError(s.Message())
	case codes.DataLoss, codes.NotFound:
		return fmt.Errorf("%w: %w", apply.ErrNoCopy, err)
	}
	return fmt.Errorf("peernet: %w", err)
}
