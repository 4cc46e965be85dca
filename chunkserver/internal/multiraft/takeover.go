package multiraft

import (
	"context"
	"fmt"
	"slices"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
)

// TakeOver makes this peer the only voter of a copyset with two, and the others learners. It does nothing if the peer has
// reached the number. It does not wait for the disk: Report.Takeover shows the number once the entry is durable and applied.
//
// A replica that is blocked at an entry refuses. It could not apply the takeover, and the other could no longer be elected.
func (g *Group) TakeOver(ctx context.Context, number uint64) error {
	err := g.content.Blocked()
	if err == nil {
		err = g.node.TakeOver(ctx, &copyset.Takeover{Number: number, Peer: g.peer, Chunkserver: g.host.cfg.Self})
	}
	if err != nil {
		return fmt.Errorf("multiraft: this replica cannot take over copyset %d: %w", g.id, err)
	}
	return nil
}

// OtherHistory reports whether this peer is the only voter since a takeover, and has heard from a later leader.
func (g *Group) OtherHistory() bool { return g.node.OtherHistory() }

// MayBeTakenOver reports whether the host has a replica of a copyset with two, of which another is a voter.
func (h *Host) MayBeTakenOver() bool {
	return slices.ContainsFunc(h.groups.Load().all, func(g *Group) bool {
		m := g.Members()
		return m.Pair.Active && slices.ContainsFunc(m.Others(g.peer), m.Voter)
	})
}

// Confirm proposes a token for the membership with the given version, without waiting for it to take effect. It returns
// ErrNotLeader, or the reason why the confirmation is invalid.
func (g *Group) Confirm(ctx context.Context, version, token uint64) error {
	return g.node.ConfirmMembers(ctx, &copyset.Confirmation{Version: version, Token: token})
}
