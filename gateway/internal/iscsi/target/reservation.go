package target

import (
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// reservationNexus returns the session's identity in reservations.
func (s *Session) reservationNexus() reservation.Nexus {
	return reservation.Nexus{Initiator: s.initiator, ISID: reservation.ISID(s.isid), Target: s.target, Port: s.port.RelativeID}
}

// SetReservations applies the reservations of volumes that have a logical unit. Apply does so for new logical
// units.
func (r *Registry) SetReservations(all map[uint64]*backend.Reservations) {
	for id, now := range all {
		if u := r.Unit(id); u != nil {
			u.SetReservations(now)
		}
	}
}

// HasNexus reports whether a nexus has a session.
func (r *Registry) HasNexus(n reservation.Nexus) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.mu.sessions {
		if !s.Discovery() && s.reservationNexus().Is(n) {
			return true
		}
	}
	return false
}
