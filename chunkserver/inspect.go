package chunkserver

import (
	"context"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// inspectMax limits the items in one InspectCopyset reply; see copyset.State.Inspect.
const inspectMax = 16 << 10

// leader returns the replica of a copyset if it leads and is current. closed permits a closed copyset.
func (v *versionService) leader(ctx context.Context, id uint64, closed bool) (*multiraft.Group, error) {
	g := v.p.host.Group(layout.CopysetID(id))
	if g == nil {
		return nil, status.Errorf(codes.Unavailable, "copyset %d has no peer here", id)
	}
	if err := g.AwaitCurrent(ctx); err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	if g.Closed() && !closed {
		return nil, status.Errorf(codes.Unavailable, "copyset %d is being salvaged", id)
	}
	return g, nil
}

// InspectCopyset implements chunkv1.VersionsServer.
func (v *versionService) InspectCopyset(ctx context.Context, q *chunkv1.InspectCopysetRequest) (*chunkv1.InspectCopysetReply, error) {
	g, err := v.leader(ctx, q.GetCopyset(), q.GetClosed())
	if err != nil {
		return nil, err
	}
	first := layout.VolumeID(q.GetFirstVolume())
	limit := inspectMax
	if q.GetOnly() {
		limit = 1
	}
	volumes, next, err := g.Inspect(ctx, first, limit)
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	if q.GetOnly() {
		volumes = slices.DeleteFunc(volumes, func(info copyset.VolumeInfo) bool { return info.ID != first })
		next = 0
	}
	out := &chunkv1.InspectCopysetReply{NextVolume: uint64(next)}
	for _, info := range volumes {
		m := &chunkv1.VolumeInCopyset{
			Volume: uint64(info.ID), AccessGeneration: uint64(info.Access), Last: info.Last, Rebased: info.Rebased,
			BaseVolume: uint64(info.Base.Volume), BaseVersion: info.Base.Version, Lost: info.Lost, Unfilled: info.Unfilled,
			Successor: uint64(info.Successor), Exchanges: info.Exchanges,
		}
		if !q.GetOnly() {
			m.Description = info.Description
			m.DescriptionEpoch = uint64(info.Described.Epoch)
			m.DescriptionGeneration = uint64(info.Described.Generation)
		}
		for _, x := range info.Versions {
			m.Versions = append(m.Versions, &chunkv1.VersionInCopyset{
				Number: x.Number, BaseVolume: uint64(x.Base.Volume), BaseVersion: x.Base.Version, Kept: x.Kept, Lost: x.Lost, Missed: x.Missed,
				Temporary: x.Temporary,
			})
		}
		out.Volumes = append(out.Volumes, m)
	}
	return out, nil
}

// ListChunks implements chunkv1.VersionsServer.
func (v *versionService) ListChunks(ctx context.Context, q *chunkv1.ListChunksRequest) (*chunkv1.ListChunksReply, error) {
	if _, err := v.leader(ctx, q.GetCopyset(), false); err != nil {
		return nil, err
	}
	out := &chunkv1.ListChunksReply{}
	err := v.work(ctx, q.GetCopyset(), func(h blockstore.History) error {
		chunks, next, err := h.Chunks(layout.ChunkID{Volume: layout.VolumeID(q.GetVolume()), Index: q.GetFirst()})
		out.Chunks = nil
		out.Next = next
		for _, c := range chunks {
			out.Chunks = append(out.Chunks, &chunkv1.StoredChunk{Chunk: c.Index, End: c.End})
		}
		return err
	})
	return out, err
}
