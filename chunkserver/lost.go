package chunkserver

import (
	"context"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// ListLost implements chunkv1.VersionsServer.
func (v *versionService) ListLost(ctx context.Context, q *chunkv1.ListLostRequest) (*chunkv1.ListLostReply, error) {
	if _, err := v.leader(ctx, q.GetCopyset(), false); err != nil {
		return nil, err
	}
	out := &chunkv1.ListLostReply{}
	err := v.work(ctx, q.GetCopyset(), func(h blockstore.History) error {
		lost, next, err := h.Lost(q.GetVersion(), layout.ChunkID{Volume: layout.VolumeID(q.GetVolume()), Index: q.GetFirst()})
		out.Lost = changedBlocks(lost)
		out.Next = next
		return err
	})
	return out, err
}
