package reservation

import (
	"cmp"
	"slices"
	"strings"
)

// RegistrationsMax limits the registrations of a logical unit: 64 hosts with 8 paths each. Further ones fail with
// INSUFFICIENT REGISTRATION RESOURCES.
const RegistrationsMax = 512

// ISID identifies a port of an iSCSI initiator, together with the initiator's name (RFC 7143 section 4.4.3).
type ISID [6]byte

// Nexus is an I_T nexus: an initiator port and a target port, which is a target at a gateway.
type Nexus struct {
	// Initiator is the initiator's name, folded to lower case.
	Initiator string `json:"initiator"`
	ISID      ISID   `json:"isid"`
	// AnyISID means that the registration covers all ports of the initiator, as requested by a TransportID without an
	// ISID.
	AnyISID bool `json:"any_isid,omitempty"`
	// Target is the target's iSCSI name, folded to lower case. Empty matches any target; see the package comment.
	Target string `json:"target,omitempty"`
	// Port is the relative target port identifier, 1..65535.
	Port uint16 `json:"port"`
}

// Is reports whether n and o are the same nexus. An empty target matches any.
func (n Nexus) Is(o Nexus) bool {
	if n.Target == "" || o.Target == "" {
		n.Target, o.Target = "", ""
	}
	return n == o
}

// compare orders nexuses. Nexuses that differ only by their targets are adjacent.
func (n Nexus) compare(o Nexus) int {
	c := cmp.Or(strings.Compare(n.Initiator, o.Initiator), cmp.Compare(n.Port, o.Port), slices.Compare(n.ISID[:], o.ISID[:]))
	switch {
	case c != 0:
		return c
	case n.AnyISID == o.AnyISID:
		return strings.Compare(n.Target, o.Target)
	case n.AnyISID:
		return 1
	}
	return -1
}

// Key is a reservation key; 0 is none.
type Key uint64

// Type is the type of a persistent reservation (SPC-4 table 172); 0 is none.
type Type byte

// Types.
const (
	WriteExclusive             Type = 1
	ExclusiveAccess            Type = 3
	WriteExclusiveRegistrants  Type = 5
	ExclusiveAccessRegistrants Type = 6
	WriteExclusiveAll          Type = 7
	ExclusiveAccessAll         Type = 8
)

// Valid reports whether t is a type.
func (t Type) Valid() bool {
	switch t {
	case WriteExclusive, ExclusiveAccess, WriteExclusiveRegistrants, ExclusiveAccessRegistrants, WriteExclusiveAll, ExclusiveAccessAll:
		return true
	}
	return false
}

// all reports whether every registrant holds a reservation of type t.
func (t Type) all() bool { return t == WriteExclusiveAll || t == ExclusiveAccessAll }

// registrants reports whether a reservation of type t lets every registrant use the medium.
func (t Type) registrants() bool { return t >= WriteExclusiveRegistrants }

// exclusiveAccess reports whether a reservation of type t forbids reading too.
func (t Type) exclusiveAccess() bool {
	return t == ExclusiveAccess || t == ExclusiveAccessRegistrants || t == ExclusiveAccessAll
}

// Registration is a registered nexus.
type Registration struct {
	Nexus
	Key Key `json:"key"` // not 0
}

// Legacy is a reservation of SPC-2.
type Legacy struct {
	Nexus
	// Since is the version of the state in which it was made.
	Since uint64 `json:"since"`
}

// State has the reservations of one logical unit. The zero value is that of a new one.
//
// Invariants, kept by Apply and checked by Valid:
//   - Registrations are in order, at most RegistrationsMax, each with a key and a port.
//   - No nexus is registered twice, also not with a target and without one.
//   - A reservation has a valid type. Its holder is registered; if all registrants hold it, there is a registrant.
//   - A Legacy excludes registrations.
type State struct {
	// Version increases with every change.
	Version uint64 `json:"version"`
	// Generation is PRGENERATION (SPC-4 6.15.2).
	Generation    uint32         `json:"generation"`
	Registrations []Registration `json:"registrations,omitempty"`
	// Type is that of the persistent reservation, 0 when there is none. Holder holds it, unless all registrants do.
	Type   Type  `json:"type,omitempty"`
	Holder Nexus `json:"holder,omitzero"`
	// APTPL is the APTPL bit of the last registration.
	APTPL bool `json:"aptpl,omitempty"`
	// IgnoreISID means that an initiator is identified by its name alone, with any ISID.
	IgnoreISID bool    `json:"ignore_isid,omitempty"`
	Legacy     *Legacy `json:"legacy,omitempty"`
	Modes      Modes   `json:"modes,omitzero"`
	// Sanitize is nil unless the previous release has left a SANITIZE unfinished. It is immutable.
	Sanitize *Sanitize `json:"sanitize,omitempty"`
	// Events are the most recent events, oldest first.
	Events []Event `json:"events,omitempty"`
}

// same reports whether a registration of a also covers b.
func (s *State) same(a, b Nexus) bool {
	if a.Port != b.Port || a.Initiator != b.Initiator {
		return false
	}
	sameTarget := a.Target == b.Target || a.Target == "" || b.Target == ""
	coversISID := s.IgnoreISID || a.AnyISID || (a.ISID == b.ISID && !b.AnyISID)
	return sameTarget && coversISID
}

// find returns the index of n's registration, or -1. A registration with n's own ISID takes precedence over one for any
// ISID. If n has no target and several match, the holder's takes precedence.
func (s *State) find(n Nexus) int {
	found := -1
	for i := range s.Registrations {
		r := &s.Registrations[i]
		switch {
		case !s.same(r.Nexus, n):
		case found < 0, r.Is(n) && (!s.Registrations[found].Is(n) || r.Nexus == s.Holder):
			found = i
		}
	}
	return found
}

// KeyOf returns the key that a nexus has registered, 0 if it has not.
func (s *State) KeyOf(n Nexus) Key {
	if i := s.find(n); i >= 0 {
		return s.Registrations[i].Key
	}
	return 0
}

// Holds reports whether a registration holds the persistent reservation.
func (s *State) Holds(r Registration) bool {
	return s.Type != 0 && (s.Type.all() || r.Nexus == s.Holder)
}

// HolderKey returns the key of the persistent reservation as READ RESERVATION shows it: 0 when all registrants hold it.
func (s *State) HolderKey() Key {
	if s.Type == 0 || s.Type.all() {
		return 0
	}
	return s.KeyOf(s.Holder)
}

// Class is the access that a command needs to a logical unit that is reserved.
type Class byte

// Classes. Under an SPC-2 reservation only Free commands are for everybody.
const (
	Read  Class = iota // conflicts with exclusive access
	Write              // conflicts with every reservation
	Query              // conflicts with an SPC-2 reservation only, as TEST UNIT READY
	Free               // conflicts with nothing, as INQUIRY
)

// Allows reports whether a nexus may execute a command of a class (SPC-4 table 65).
func (s *State) Allows(n Nexus, c Class) bool {
	switch {
	case c == Free:
		return true
	case s.Legacy != nil:
		return s.same(s.Legacy.Nexus, n)
	case c == Query || s.Type == 0 || c == Read && !s.Type.exclusiveAccess():
		return true
	}
	i := s.find(n)
	return i >= 0 && (s.Type.registrants() || s.Registrations[i].Nexus == s.Holder)
}

// Restricts reports whether Allows refuses some command of some nexus.
func (s *State) Restricts() bool { return s.Type != 0 || s.Legacy != nil }

// narrows reports whether some nexus may do less under next than under s.
func (s *State) narrows(next *State) bool {
	if !next.Restricts() {
		return false
	}
	less := func(n Nexus) bool {
		return s.Allows(n, Read) && !next.Allows(n, Read) || s.Allows(n, Write) && !next.Allows(n, Write)
	}
	if less(Nexus{}) || s.Legacy != nil && less(s.Legacy.Nexus) {
		return true
	}
	return slices.ContainsFunc(s.Registrations, func(r Registration) bool {
		if r.Target == "" { // it may have gained a target, and then no longer covers the others
			r.Target = noTarget
		}
		return less(r.Nexus)
	})
}

// takesFromOthers reports whether a nexus other than by has a key or holds the reservation in s, but not in next.
func (s *State) takesFromOthers(by Nexus, next *State) bool {
	own := s.find(by)
	for i, r := range s.Registrations {
		if i == own {
			continue
		}
		_, registered := slices.BinarySearchFunc(next.Registrations, r, func(a, b Registration) int {
			return cmp.Or(a.compare(b.Nexus), cmp.Compare(a.Key, b.Key))
		})
		if !registered || s.Holds(r) && !next.Holds(r) {
			return true
		}
	}
	return false
}

// noTarget is a name that matches no real target.
const noTarget = "*"

// Valid reports whether the invariants of State hold.
func (s *State) Valid() bool {
	if len(s.Registrations) > RegistrationsMax || s.Legacy != nil && (len(s.Registrations) > 0 || s.Type != 0) {
		return false
	}
	for i, r := range s.Registrations {
		incomplete := r.Key == 0 || r.Port == 0 || r.Initiator == ""
		outOfOrder := i > 0 && s.Registrations[i-1].compare(r.Nexus) >= 0
		duplicate := i > 0 && s.Registrations[i-1].Is(r.Nexus)
		if incomplete || outOfOrder || duplicate {
			return false
		}
	}
	switch {
	case s.Type == 0:
		return s.Holder == Nexus{}
	case !s.Type.Valid():
		return false
	case s.Type.all():
		return len(s.Registrations) > 0 && s.Holder == Nexus{}
	}
	return slices.ContainsFunc(s.Registrations, func(r Registration) bool { return r.Nexus == s.Holder })
}
