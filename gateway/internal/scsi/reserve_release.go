package scsi

import (
	"context"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// RESERVE and RELEASE of SPC-2 (7.21, 7.24), for the whole logical unit. The table rejects the long-obsolete third
// parties, extents and long identifiers.

func reserveUnit(ctx context.Context, a *attachment, c *Command) {
	a.legacy(ctx, c, reservation.LegacyReserve)
}

func releaseUnit(ctx context.Context, a *attachment, c *Command) {
	a.legacy(ctx, c, reservation.LegacyRelease)
}

func (a *attachment) legacy(ctx context.Context, c *Command, action reservation.Action) {
	reserver, ok := a.backend.(backend.Reserver)
	if !ok {
		c.refuse(sense.InvalidOperationCode, sense.InCDB(0, 7))
		return
	}
	a.reserve(ctx, c, reserver, &reservation.Request{Nexus: a.nexus.config.Reservation, Action: action})
	if ctx.Err() != nil && action == reservation.LegacyReserve {
		a.endLegacy() // the nexus may have been lost before the reservation was known
	}
}

// endLegacy ends the SPC-2 reservation of this nexus, because the reservation does not outlive the nexus.
func (a *attachment) endLegacy() {
	r, ok := a.backend.(backend.Reserver)
	now := a.unit.Reservations()
	if !ok || now == nil {
		return
	}
	q := &reservation.Request{Nexus: a.nexus.config.Reservation, Action: reservation.NexusLost}
	if l := now.State.Legacy; l != nil && l.Is(q.Nexus) {
		q.Since = l.Since
		r.EndLegacy(q)
	}
}

// broadcastReset notifies other processes, which have their own nexuses, of a logical unit reset. done is as for
// backend.Reserver.Reset. The reset ends any SPC-2 reservation.
func (a *attachment) broadcastReset(done func()) {
	r, ok := a.backend.(backend.Reserver)
	now := a.unit.Reservations()
	if !ok || now == nil {
		done()
		return
	}
	q := &reservation.Request{Nexus: a.nexus.config.Reservation, Action: reservation.UnitReset}
	if l := now.State.Legacy; l != nil {
		q.Since = l.Since
	}
	r.Reset(q, done)
}
