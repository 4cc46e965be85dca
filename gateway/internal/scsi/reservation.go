package scsi

import (
	"context"
	"errors"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// ErrReset is returned for a command that was aborted by a logical unit reset through another process. The command gets
// no status.
var ErrReset = errors.New("scsi: the logical unit was reset through another process")

// permits checks a command against the known reservations, which it returns as seen. They are nil before
// SetReservations.
func (a *attachment) permits(op *operation, c *Command) (seen *backend.Reservations, ok bool) {
	return a.allows(reservationClass(c.CDB, op.traits&writes != 0))
}

// allows is like permits for a class of commands.
func (a *attachment) allows(class reservation.Class) (seen *backend.Reservations, ok bool) {
	seen = a.unit.Reservations()
	if seen == nil || !seen.State.Restricts() {
		return seen, true
	}
	p := a.permit.Load()
	if p == nil || p.state != seen.State {
		p = newPermit(seen.State, a.nexus.config.Reservation)
		a.permit.Store(p)
	}
	return seen, p.allows(class)
}

// current returns the attachment with its current mapping, nil if its LUN is gone or has another logical unit.
func (a *attachment) current() *attachment {
	now := a.nexus.view.Load().byLUN[a.LUN]
	if now == nil || now.listener != a.listener {
		return nil
	}
	return now
}

// perform runs an admitted command if the reservations and the mapping allow it. Before it rejects a command that uses
// the Backend, it refreshes the reservations, because they may have been released through another gateway.
//
// The command is bound to the state that it was checked against, even if nothing was reserved, because a reservation
// may have been made since. If the Backend rejects the command for that reason, it is checked again against the new
// state.
func (a *attachment) perform(ctx context.Context, op *operation, c *Command) {
	for asked := false; ; {
		seen, ok := a.permits(op, c)
		now := a.current() // after the reservations; see backend.Reservations
		if now == nil {
			a.nexus.executeAbsent(c)
			return
		}
		a = now
		if op.traits&blocking != 0 && a.interrupted(c, c.arrival.reservations) { // while it waited
			return
		}
		reserver, _ := a.backend.(backend.Reserver)
		if !ok {
			if !asked && op.traits&blocking != 0 && reserver != nil {
				asked = true
				if err := reserver.Refresh(ctx, seen); err != nil {
					c.failBackend(ctx, err, false)
					return
				}
				continue
			}
			c.Status = sam.StatusReservationConflict
			return
		}
		if !a.ready(c, op) || op.traits&writes != 0 && !a.writable(c) { // at least as new as seen
			return
		}
		bound := ctx
		if seen != nil && op.traits&blocking != 0 {
			bound = reservation.WithAccess(ctx, seen.Access)
		}
		op.run(bound, a, c)
		if !c.again {
			return
		}
		c.clearResult()
		if reserver == nil {
			continue
		}
		if err := reserver.Refresh(ctx, seen); err != nil {
			c.failBackend(ctx, err, false)
			return
		}
		if a.interrupted(c, seen) {
			return
		}
	}
}

// interrupted ends a command that must not restart because, since it was checked against seen, another process has
// reset the logical unit, or preempted the nexus and aborted its commands. If the command is certain to have preceded
// the response to a reset, it is aborted. Otherwise it may have been sent after that response, so it reports the event.
func (a *attachment) interrupted(c *Command, seen *backend.Reservations) bool {
	if seen == nil {
		return false
	}
	now := a.unit.Reservations()
	if now == seen {
		return false
	}
	news := sense.NoSense
	abort := false
	now.State.Told(a.nexus.config.Reservation, seen.State.Version, func(t reservation.Attention, over bool) {
		switch {
		case t == reservation.UnitWasReset:
			news = sense.AttentionDeviceReset
			abort = abort || over
		case over && news == sense.NoSense:
			news = sense.AttentionRegistrationsPreempted
		}
	})
	switch {
	case abort:
		c.aborted = ErrReset
	case news != sense.NoSense:
		code, ok := a.Attentions.Take()
		if !ok {
			code = news
		}
		c.fail(sense.Data{Code: code})
	}
	return news != sense.NoSense
}
