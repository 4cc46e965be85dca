package metaserver

import (
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/direct"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metarpc"
	"github.com/ashlar-storage/ashlar/metaserver/internal/moves"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// runMoves moves volumes until ctx is done.
func (t *term) runMoves(ctx context.Context) error {
	routes := func(_ context.Context, q *metav1.ShowRoutesRequest) (*metav1.ShowRoutesReply, error) {
		return metarpc.Routes(t.topology, q), nil
	}
	data := direct.New(direct.Options{Identity: t.s.o.Identity, Routes: routes})
	defer data.Close()
	return moves.New(moves.Options{
		Moves: t.catalog.Moves, Copysets: copysetClient{t.router}, Replicas: t.replicas, Data: data, Log: t.s.log,
		Gateways: metarpc.MoveGateways{Topology: t.topology, Catalog: t.catalog, Exports: t.exports, Paths: t.inventory.Paths},
	}).Run(ctx)
}

// Pause implements moves.Copysets.
func (r copysetClient) Pause(ctx context.Context, c layout.CopysetID, id layout.VolumeID, n uint64) error {
	if r.r == nil {
		return errNoCopysets
	}
	q := &chunkwire.Request{Op: chunkwire.Pause, Copyset: c, Chunk: layout.ChunkID{Volume: id}, Seq: layout.Seq(n)}
	resp, err := r.r.Do(ctx, q, nil)
	if err == nil && resp.Status == chunkwire.StaleCut {
		return &snapshots.UsedError{Last: resp.Cut}
	}
	return outcome(q, &resp, err)
}

// SealCopy implements moves.Copysets.
func (r copysetClient) SealCopy(ctx context.Context, c layout.CopysetID, id layout.VolumeID, n uint64, successor layout.VolumeID) error {
	return r.send(ctx, &chunkwire.Request{Op: chunkwire.Seal, Copyset: c, Chunk: layout.ChunkID{Volume: id}, Seq: layout.Seq(n), Data: cut.Successor(successor)})
}
