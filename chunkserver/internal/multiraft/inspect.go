package multiraft

import (
	"context"
	"errors"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// errNotLeading means that this replica may lack committed entries.
var errNotLeading = errors.New("multiraft: this replica is not the leader")

// AwaitCurrent returns nil when this replica leads and has applied every entry that was acknowledged before the call. It
// wakes a quiesced leader.
func (g *Group) AwaitCurrent(ctx context.Context) error {
	for {
		var batch ReadBatch
		confirmation := make(replyChannel, 1)
		g.node.ConfirmRead(&batch, confirmation)
		batch.Send()
		r, err := sched.Recv(ctx, g.host.clock, confirmation, g.host.stopped)
		if err != nil {
			return err
		}

		if r.Status == Done && g.node.Leased() && !g.content.ReadsBlocked() {
			return nil
		}
		if g.node.NoLease().Status != NotReady {
			return errNotLeading
		}
		if err := g.host.clock.Sleep(ctx, 5*time.Millisecond, g.host.stopped); err != nil {
			return err
		}
	}
}

// replyChannel is a Waiter with space for its reply.
type replyChannel chan Reply

// Done implements Waiter.
func (c replyChannel) Done(r Reply) { c <- r }

// Closed reports whether a salvage has closed the copyset.
func (g *Group) Closed() bool { return g.content.View().Salvaged().Closed }

// Inspect returns the state of the copyset's volumes; see copyset.State.Inspect.
func (g *Group) Inspect(ctx context.Context, first layout.VolumeID, limit int) ([]copyset.VolumeInfo, layout.VolumeID, error) {
	return g.content.Inspect(ctx, first, limit)
}
