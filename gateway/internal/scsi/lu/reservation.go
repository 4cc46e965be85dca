package lu

import (
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// SetReservations stores r unless the known reservations are newer. If the mappings of r are not known here yet, it
// stores only the state, or nothing after a metadata restore. Affected nexuses get unit attentions, and Peer.Aborted is
// called for those whose commands were aborted. Nothing waits for the end of these commands: the copysets refuse them by
// the access generation of r.
func (u *Unit) SetReservations(r *backend.Reservations) {
	u.mu.Lock()
	old := u.reservations.Load()
	if old != nil && r.Rights > old.Access {
		// Restored reservations may admit a host that was preempted. Only the exports say whether the volume may be used.
		if r.RestoredSince(old) {
			u.mu.Unlock()
			return
		}
		r = &backend.Reservations{Access: old.Access, State: r.State}
	}
	if old != nil && !r.Supersedes(old) {
		u.mu.Unlock()
		return
	}
	u.settings.Store(uint32(r.State.Modes.Now)) // before reservations: a reader of r must find these settings
	u.reservations.Store(r)
	var over []*Listener
	for l := range u.mu.listeners {
		if old == nil || r.State.Version == old.State.Version {
			continue
		}
		r.State.Told(l.Peer.Reservation, old.State.Version, func(a reservation.Attention, abort bool) {
			if a == reservation.UnitWasReset {
				l.Attentions.Reset(sense.AttentionDeviceReset)
			} else {
				l.Attentions.Add(reservationAttentions[a])
			}
			if abort {
				over = append(over, l)
			}
		})
	}
	u.mu.Unlock()
	if old != nil && r.State.ResetSince(old.State.Version, 0) != 0 { // at any port: a copy from another target is no listener
		u.Copies.Reset(func() {})
	}
	for _, l := range over {
		l.aborted(func() {})
	}
}

// Reservations returns the known reservations, nil before SetReservations.
func (u *Unit) Reservations() *backend.Reservations { return u.reservations.Load() }

// reservationAttentions are the unit attentions of reservation.Attention.
var reservationAttentions = [...]sense.Code{
	reservation.ReservationsPreempted:  sense.AttentionReservationsPreempted,
	reservation.ReservationsReleased:   sense.AttentionReservationsFreed,
	reservation.RegistrationsPreempted: sense.AttentionRegistrationsPreempted,
	reservation.ModesChanged:           sense.AttentionModeChanged,
}
