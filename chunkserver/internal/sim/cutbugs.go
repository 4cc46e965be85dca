package sim

import (
	"context"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// cuts reports whether the bug is one of cuts.
func (b Bug) cuts() bool { return b >= KeepEarly && b <= AheadInherited }

// answered changes the reply to a command by a bug of cuts.
func (b *bugHooks) answered(p *cluster.Process, g *multiraft.Group, cmd *copyset.Command, r multiraft.Reply) multiraft.Reply {
	keep := func(n uint64) {
		p.ProposeOnce(g, &copyset.Command{Op: copyset.OpKeep, Seq: layout.Seq(n), Payload: cut.Volumes(cluster.Volumes)})
	}
	done := r.Status == multiraft.Done
	held, _ := multiraft.HoldOf(g, cmd.Chunk.Volume)
	switch {
	case done && cmd.Op == copyset.OpHold && b.Bug == KeepEarly:
		keep(uint64(cmd.Seq))
	case done && cmd.Op == copyset.OpHold:
		b.holders[g.ID()] = p
	case done && cmd.Op == copyset.OpKeep && b.Bug == AbandonUnnoticed:
		r.Outcome.Code = copyset.OK
	case r.Status != multiraft.Busy || held == 0 || !cmd.Op.Mutates():
	case b.Bug == HoldLost && b.holders[g.ID()] != p:
		keep(held)
	case b.Bug == HoldFirst:
		return multiraft.Reply{Status: multiraft.Done, Outcome: copyset.Outcome{Code: copyset.Held, Cut: held}}
	}
	return r
}

// copyBlocks serves blocks to a peer that repairs, with the bug.
func (b *bugHooks) copyBlocks(ctx context.Context, g *multiraft.Group, ch layout.ChunkID, off, length uint32, from uint64) (apply.Copy, error) {
	c, err := g.ReadBlocks(ctx, ch, off, length, from)
	if b.Bug != NewerInVersion || err != nil || from == 0 {
		return c, err
	}
	now, err := g.ReadBlocks(ctx, ch, off, length, g.Applied())
	if err == nil && now.Through == c.Through {
		c.Data, c.CRCs = now.Data, now.CRCs
	}
	return c, nil
}
