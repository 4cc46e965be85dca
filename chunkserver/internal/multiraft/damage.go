package multiraft

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
)

// ErrDiskFailed means that a repair has failed together with this disk. Another peer may have the block, and will lead.
var ErrDiskFailed = errors.New("multiraft: the disk has failed")

// Repair replaces a damaged block that a request has hit with another peer's copy. If that fails, it returns
// ErrDiskFailed or notifies Config.Damaged.
func (h *Host) Repair(ctx context.Context, g *Group, e *blockstore.ChecksumError) error {
	err := g.Repair(ctx, e)
	if err == nil {
		return nil
	}
	if failure := cmp.Or(h.Err(), h.cfg.Store.Err()); failure != nil {
		return fmt.Errorf("%w: %w", ErrDiskFailed, failure)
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
	err := g.host.repairs.Repair(ctx, g.content, e)
	if err != nil {
		g.setIntact(false)
	}
	return err
}

// setIntact records that all blocks of the replica are good, or that one is damaged.
func (g *Group) setIntact(intact bool) {
	g.damaged.Store(!intact)
	if intact {
		g.intact.Store(int64(g.host.now()))
	} else {
		g.intact.Store(0)
	}
}

// Repaired returns how many damaged blocks were repaired from other peers since New.
func (h *Host) Repaired() int64 { return h.repairs.Repaired() }

func (g *Group) reportDamage(e *blockstore.ChecksumError) {
	g.setIntact(false)
	if report := g.host.cfg.Damaged; report != nil {
		report(e)
	}
}
