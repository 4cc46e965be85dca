package metaserver

import (
	"context"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// RaiseEpoch implements snapshots.Fences.
func (r copysetClient) RaiseEpoch(ctx context.Context, c layout.CopysetID, v layout.VolumeID, g snapshots.Grant) (layout.Epoch, error) {
	if r.r == nil {
		return 0, errNoCopysets
	}
	q := &chunkwire.Request{
		Op: chunkwire.Raise, Copyset: c, Chunk: layout.ChunkID{Volume: v}, Initiator: g.Initiator, Fence: layout.Fence{Epoch: g.Epoch}, AccessGeneration: g.Access,
	}
	resp, err := r.r.Do(ctx, q, nil)
	if err == nil && resp.Status == chunkwire.StaleFence {
		return resp.Fence.Epoch, nil
	}
	return g.Epoch, outcome(q, &resp, err)
}

// descriptionClient stores descriptions in copysets. drop is Options.DropDescriptions.
type descriptionClient struct {
	r    *termRouter
	drop *atomic.Bool
}

// Describe implements catalog.Descriptions.
func (r descriptionClient) Describe(ctx context.Context, c layout.CopysetID, v layout.VolumeID, fence layout.Fence, data []byte) error {
	if r.drop != nil && r.drop.Load() {
		return nil
	}
	q := &chunkwire.Request{Op: chunkwire.Describe, Copyset: c, Chunk: layout.ChunkID{Volume: v}, Fence: fence, Data: data}
	resp, err := r.r.Do(ctx, q, nil)
	return outcome(q, &resp, err)
}

// fences returns nil if the process passed its own Raiser, and has no router.
func (t *term) fences() snapshots.Fences {
	if t.router == nil {
		return nil
	}
	return copysetClient{t.router}
}
