package multiraft

import (
	"context"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
)

// Repair replaces a damaged block that a request has hit with another peer's copy. If that fails, it notifies
// Config.Damaged.
func (h *Host) Repair(ctx context.Context, g *Group, e *blockstore.ChecksumError) error {
	err := g.Repair(ctx, e)
	if err == nil {
		return nil
	}
	g.reportDamage(e)
	for _, base := range g.content.Store().History().Bases(e.Chunk.Volume, e.Version) { // the block may be inherited
		inBase := *e
		inBase.Chunk.Volume = base.Volume
		g.reportDamage(&inBase)
	}
	return err
}

// Repair replaces a damaged block with another peer's copy; see apply.Repairer.
func (g *Group) Repair(ctx context.Context, e *blockstore.ChecksumError) error {
	return g.host.repairs.Repair(ctx, g.content, e)
}

// Repaired returns how many damaged blocks were repaired from other peers since New.
func (h *Host) Repaired() int64 { return h.repairs.Repaired() }

func (g *Group) reportDamage(e *blockstore.ChecksumError) {
	if report := g.host.cfg.Damaged; report != nil {
		report(e)
	}
}
