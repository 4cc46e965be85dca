package multiraft

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
)

// ErrDiskFailed means that a repair has failed because of this disk or its replica. Another peer may have the block.
var ErrDiskFailed = errors.New("multiraft: the disk has failed")

// Repair replaces a damaged block that a request has hit with another peer's copy. If that fails, it notifies
// Config.Damaged, unless the disk is known to have failed. Only an error other than ErrDiskFailed is one for the host.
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
	if errors.Is(err, apply.ErrLocal) { // a failing disk is noticed only at the next sync
		return fmt.Errorf("%w: %w", ErrDiskFailed, err)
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
