package reservation

import "slices"

// Attention is the unit attention that notifies a nexus of a change (SPC-4 5.13.10, 5.13.11).
type Attention byte

// Attentions, with their additional sense codes and qualifiers.
const (
	ReservationsPreempted  Attention = 1 // 2A/03: another nexus cleared all registrations
	ReservationsReleased   Attention = 2 // 2A/04
	RegistrationsPreempted Attention = 3 // 2A/05
	UnitWasReset           Attention = 4 // 29/03, replaces all others
	ModesChanged           Attention = 5 // 2A/01
)

// Event notifies nexuses of a change that another one made.
type Event struct {
	// Version is the version of the state that introduced the event.
	Version   uint64    `json:"version"`
	Attention Attention `json:"attention"`
	// Abort means that the nexuses' commands are aborted. A reset is stored without it: only the process that holds the
	// commands knows which ones predate the response to the reset, so it sets Abort in its own copy (AbortResets).
	Abort   bool    `json:"abort,omitempty"`
	Nexuses []Nexus `json:"nexuses,omitempty"`
	// Everybody selects all nexuses except By or, if By is unset, except those of the target port Except.
	Everybody bool   `json:"everybody,omitempty"`
	Except    uint16 `json:"except,omitempty"`
	By        Nexus  `json:"by,omitzero"`
}

// Limits on the events that are kept for gateways that have not seen them yet.
const (
	eventsMax       = 32
	eventNexusesMax = 2 * RegistrationsMax
)

// notify adds an event for some nexuses.
func (s *State) notify(a Attention, abort bool, to []Nexus) {
	if len(to) > 0 {
		s.add(Event{Attention: a, Abort: abort, Nexuses: to})
	}
}

// add adds an event for the version that s is about to get, and drops the oldest ones if there are too many.
func (s *State) add(e Event) {
	e.Version = s.Version + 1
	events := append(append([]Event(nil), s.Events...), e)
	total := 0
	first := len(events)
	for first > 0 && len(events)-first < eventsMax {
		total += len(events[first-1].Nexuses)
		if total > eventNexusesMax && first < len(events) {
			break
		}
		first--
	}
	s.Events = events[first:]
}

// Told calls f for each event after version since that concerns a nexus, in order.
func (s *State) Told(n Nexus, since uint64, f func(a Attention, abort bool)) {
	for _, e := range s.Events {
		if e.Version <= since {
			continue
		}
		if e.Everybody && !e.knows(n) {
			f(e.Attention, e.Abort)
		}
		for _, to := range e.Nexuses {
			if s.same(to, n) {
				f(e.Attention, e.Abort)
				break
			}
		}
	}
}

// ResetSince returns the version of the last reset event after version since that applies to a target port, or 0 if
// there is none.
func (s *State) ResetSince(since uint64, port uint16) uint64 {
	for _, e := range slices.Backward(s.Events) {
		if e.Version > since && e.resets(port) {
			return e.Version
		}
	}
	return 0
}

// AbortResets sets Abort in the reset events after version since that apply to a target port. It modifies s, which must
// not be shared yet.
func (s *State) AbortResets(since uint64, port uint16) {
	for i := range s.Events {
		if e := &s.Events[i]; e.Version > since && e.resets(port) {
			e.Abort = true
		}
	}
}

// knows reports whether a nexus is exempt from an event for everybody.
func (e *Event) knows(n Nexus) bool {
	if e.By != (Nexus{}) {
		return n.Is(e.By)
	}
	return n.Port == e.Except
}

// resets reports whether e is a reset that applies to a target port. Port 0 stands for any.
func (e *Event) resets(port uint16) bool {
	return e.Attention == UnitWasReset && e.Everybody && (port == 0 || e.Except != port)
}
