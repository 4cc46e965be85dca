package multiraft

import (
	"context"
	"errors"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// errNotLeading means that this replica may lack committed entries.
var errNotLeading = errors.New("multiraft: this replica is not the leader")

// AwaitLease returns nil when this replica leads and has applied every acknowledged entry. It wakes a quiesced leader.
func (g *Group) AwaitLease(ctx context.Context) error {
	for !g.node.Leased() || g.content.ReadsBlocked() {
		if g.node.NoLease().Status != NotReady {
			return errNotLeading
		}
		if err := g.host.clock.Sleep(ctx, 5*time.Millisecond, g.host.stopped); err != nil {
			return err
		}
	}
	return nil
}

// Closed reports whether a salvage has closed the copyset.
func (g *Group) Closed() bool { return g.content.View().Salvaged().Closed }

// Inspect returns the state of the copyset's volumes; see copyset.State.Inspect.
func (g *Group) Inspect(ctx context.Context, first layout.VolumeID, limit int) ([]copyset.VolumeInfo, layout.VolumeID, error) {
	return g.content.Inspect(ctx, first, limit)
}
