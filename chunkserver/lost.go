package chunkserver

import (
	"context"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// ListLost implements chunkv1.VersionsServer.
func (v *versionService) ListLost(ctx context.Context, q *chunkv1.ListLostRequest) (*chunkv1.ListLostReply, error) {
	g, err := v.leader(ctx, q.GetCopyset(), false)
	if err != nil {
		return nil, err
	}
	first := layout.ChunkID{Volume: layout.VolumeID(q.GetVolume()), Index: q.GetFirst()}
	if !slices.IsSorted(q.GetChunks()) || q.GetFill() != 0 && q.GetVersion() != 0 {
		return nil, status.Error(codes.InvalidArgument, "the chunks are not in order, or a fill has a version")
	}
	out := &chunkv1.ListLostReply{Next: blockstore.NoChunk}
	switch number, unfilled := multiraft.FillOf(g, first.Volume); {
	case q.GetFill() == 0:
	case number < q.GetFill():
		return nil, status.Errorf(codes.FailedPrecondition, "copyset %d has not started fill %d", q.GetCopyset(), q.GetFill())
	case number > q.GetFill() || !unfilled:
		return out, nil
	}

	took, err := v.run(ctx, q.GetCopyset(), func(h blockstore.History) error {
		lost, next, err := h.LostIn(q.GetVersion(), first, q.GetChunks())
		out.Lost = changedBlocks(lost)
		out.Next = next
		return err
	})
	if err == nil && !q.GetPaced() {
		v.pause(ctx, took)
	}
	return out, err
}
