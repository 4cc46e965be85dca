package multiraft

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Salvage is the order to continue a copyset that has permanently lost its quorum, with one peer as its only voter.
type Salvage struct {
	// Number identifies the salvage. The order does nothing unless it is higher than the peer's last one.
	Number uint64
	Peer   layout.PeerID
	// Version and Term are the minimum configuration version and raft term of the new membership. Term must be above
	// any term that the old members can reach.
	Version, Term uint64
	// Empty creates the peer without data, because no replica has survived.
	Empty bool
}

// salvageLimit bounds the term and version of a salvage, so that neither can overflow later.
const salvageLimit = 1 << 62

// Salvage executes the order. It does not wait until the peer has applied its log: Report.Salvaged shows the salvage
// once it is durable and applied. If the replica cannot be used, it stays unchanged, and Report.Err has the reason too.
func (h *Host) Salvage(ctx context.Context, id layout.CopysetID, o Salvage) error {
	if o.Number == 0 || o.Term == 0 || max(o.Term, o.Version) > salvageLimit {
		return fmt.Errorf("multiraft: invalid salvage %d in term %d with configuration version %d", o.Number, o.Term, o.Version)
	}
	c := &copyset.Salvage{Number: o.Number, Peer: o.Peer, Chunkserver: h.cfg.Self, Version: o.Version}
	var err error
	if o.Empty {
		err = h.create(ctx, id, o.Peer, c.Empty(foundingIndex, o.Term))
	}
	g := h.Group(id)
	if g == nil || g.peer != o.Peer {
		return cmp.Or(err, ErrNoGroup)
	}
	if o.Number <= g.Salvage() {
		return nil
	}
	if err = cmp.Or(err, g.node.Err()); err == nil {
		err = g.node.Salvage(ctx, c, o.Term)
	}
	if err == nil {
		g.refusal.Store(nil)
		return nil
	}
	err = fmt.Errorf("multiraft: copyset %d cannot be salvaged from this replica: %w", id, err)
	g.refusal.Store(&refusal{err, g.Applied()})
	return err
}

// Salvage returns the number of the last salvage that the replica has applied, or 0.
func (g *Group) Salvage() uint64 { return g.content.View().Salvaged().Number }

// refusal is the reason why a peer did not execute a salvage, and its applied index at that time.
type refusal struct {
	err     error
	applied uint64
}

// refused returns the reason why the last salvage failed. It is nil once the replica has made progress, because the
// order may then succeed, or the quorum is back.
func (g *Group) refused() error {
	if r := g.refusal.Load(); r != nil && r.applied == g.Applied() {
		return r.err
	}
	return nil
}

// errClosed is the response to hosts between a salvage and copyset.OpOpen.
var errClosed = errors.New("multiraft: the copyset is being salvaged")
