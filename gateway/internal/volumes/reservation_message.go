package volumes

import (
	"fmt"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// reserveRequest converts a request to a message, without gateway, volume and request id.
func reserveRequest(q *reservation.Request) *metav1.ReserveRequest {
	m := &metav1.ReserveRequest{
		Nexus: nexusMessage(q.Nexus), Action: uint32(q.Action), Scope: uint32(q.Scope), Type: uint32(q.Type), Key: uint64(q.Key),
		ServiceKey: uint64(q.ServiceKey), Aptpl: q.APTPL, AllPorts: q.AllPorts, SpecIPt: q.SpecIPT, Unregister: q.Unregister,
		Since: q.Since, Settings: uint32(q.Settings), Save: q.Save,
	}
	for _, i := range q.Initiators {
		m.Initiators = append(m.Initiators, nexusMessage(i))
	}
	if q.Destination.Initiator != "" {
		m.Destination = nexusMessage(q.Destination)
	}
	return m
}

func nexusMessage(n reservation.Nexus) *metav1.Nexus {
	m := &metav1.Nexus{Initiator: n.Initiator, Target: n.Target, Port: uint32(n.Port)}
	if !n.AnyISID {
		m.Isid = n.ISID[:]
	}
	return m
}

func newNexus(m *metav1.Nexus) reservation.Nexus {
	n := reservation.Nexus{Initiator: m.GetInitiator(), Target: m.GetTarget(), Port: uint16(m.GetPort()), AnyISID: len(m.GetIsid()) == 0}
	copy(n.ISID[:], m.GetIsid())
	return n
}

func newRegistrations(list []*metav1.Registration) []reservation.Registration {
	var out []reservation.Registration
	for _, r := range list {
		out = append(out, reservation.Registration{Nexus: newNexus(r.GetNexus()), Key: reservation.Key(r.GetKey())})
	}
	return out
}

// newReservations validates and converts the metaserver's message.
func newReservations(m *metav1.VolumeReservations) (*backend.Reservations, error) {
	s := &reservation.State{
		Version: m.GetVersion(), Generation: m.GetGeneration(), Type: reservation.Type(m.GetType()), APTPL: m.GetAptpl(),
		IgnoreISID: m.GetIgnoreIsid(),
		Modes:      reservation.Modes{Now: reservation.Settings(m.GetSettings()), Saved: reservation.Settings(m.GetSavedSettings())},
	}
	s.Registrations = reservation.Join(newRegistrations(m.GetRegistrations()), newRegistrations(m.GetOtherRegistrations()))
	if m.GetHolder() != nil {
		s.Holder = newNexus(m.GetHolder())
	}
	if m.GetLegacy() != nil {
		s.Legacy = &reservation.Legacy{Nexus: newNexus(m.GetLegacy()), Since: m.GetLegacySince()}
	}
	for _, e := range m.GetEvents() {
		ev := reservation.Event{
			Version: e.GetVersion(), Attention: reservation.Attention(e.GetAttention()), Abort: e.GetAbort(),
			Everybody: e.GetEverybody(), Except: uint16(e.GetExceptPort()),
		}
		if ev.Attention < reservation.ReservationsPreempted || ev.Attention > reservation.ModesChanged {
			continue // from a later release
		}
		if e.GetBy() != nil {
			ev.By = newNexus(e.GetBy())
		}
		for _, n := range e.GetNexuses() {
			ev.Nexuses = append(ev.Nexuses, newNexus(n))
		}
		s.Events = append(s.Events, ev)
	}
	if z := m.GetSanitize(); z != nil {
		s.Sanitize = &reservation.Sanitize{ID: z.GetId(), Size: int64(z.GetSize()), Failed: z.GetFailed()}
	}
	if !s.Valid() {
		return nil, fmt.Errorf("volumes: the reservations of volume %d are inconsistent", m.GetVolume())
	}
	rights := m.GetRightsGeneration()
	if rights == 0 { // the stored record may have none
		rights = m.GetAccessGeneration()
	}
	return &backend.Reservations{Access: m.GetAccessGeneration(), Rights: rights, State: s}, nil
}

// ReservationsOf returns the reservations of an exported volume. m is nil if it never had any. The access generation is
// taken from the exports, because their access lists belong to that generation.
func ReservationsOf(v *metav1.Volume, m *metav1.VolumeReservations) (*backend.Reservations, error) {
	now := &backend.Reservations{State: &reservation.State{}}
	if m != nil {
		var err error
		if now, err = newReservations(m); err != nil {
			return nil, err
		}
	}
	now.Access = v.GetAccessGeneration()
	now.Rights = 0
	return now, nil
}
