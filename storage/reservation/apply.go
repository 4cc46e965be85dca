package reservation

import "slices"

// Action is the kind of a request: a service action of PERSISTENT RESERVE OUT by its code, or one of the others below.
type Action byte

// Actions.
const (
	Register          Action = 0
	Reserve           Action = 1
	Release           Action = 2
	Clear             Action = 3
	Preempt           Action = 4
	PreemptAndAbort   Action = 5
	RegisterAndIgnore Action = 6
	RegisterAndMove   Action = 7

	// LegacyReserve and LegacyRelease are RESERVE and RELEASE of SPC-2.
	LegacyReserve Action = 0x40
	LegacyRelease Action = 0x41
	// NexusLost releases the SPC-2 reservation that Nexus made in version Since.
	NexusLost Action = 0x42
	// UnitReset releases any SPC-2 reservation made in version Since or earlier, and reverts the mode pages to their
	// saved values. It notifies the nexuses of all target ports except that of Nexus. Their commands in flight must be
	// rejected from then on, so the result is Narrowed.
	UnitReset Action = 0x43
	// ModeSelect changes the settings of the Control mode page, and saves them with Save.
	ModeSelect Action = 0x44
	// 0x45 to 0x48 are taken: gateways of the previous release send them for SANITIZE, and get a conflict.

	// Withdraw cancels the request of an aborted command, if it has not been applied yet. It does not change a State.
	Withdraw Action = 0x49
)

// Request is one change that a nexus asks for.
type Request struct {
	Nexus  Nexus
	Action Action
	// Scope and Type are those of the CDB.
	Scope byte
	Type  Type
	// Key and ServiceKey are RESERVATION KEY and SERVICE ACTION RESERVATION KEY.
	Key, ServiceKey Key
	// APTPL, AllPorts (ALL_TG_PT), SpecIPT and Unregister (UNREG) are the bits of the parameter list.
	APTPL, AllPorts, SpecIPT, Unregister bool
	// Initiators are the ports that SPEC_I_PT names. Their target port is ignored.
	Initiators []Nexus
	// Destination is the nexus that REGISTER AND MOVE moves the reservation to.
	Destination Nexus
	// Since is for NexusLost and UnitReset.
	Since uint64
	// Settings and Save are for ModeSelect.
	Settings Settings
	Save     bool
	// Ports are the relative target port identifiers of all target ports; the caller fills them in.
	Ports []uint16
	// Binding is the number of the binding under which the nexus logged in, or 0. Apply ignores it.
	Binding uint64
}

// Status is the response to a request.
type Status byte

// Statuses.
const (
	Good                     Status = iota
	Conflict                        // RESERVATION CONFLICT
	InvalidFieldInCDB               // 05/24/00
	InvalidFieldInParameters        // 05/26/00
	InvalidRelease                  // 05/26/04
	NoResources                     // 05/55/04
)

// Result is the outcome of a request.
type Result struct {
	// State is the next state; the same as before unless Changed.
	State  *State
	Status Status
	// Changed means that the state has to be stored. Narrowed means that some nexus may do less than before, must
	// not finish commands that it has started, or has lost its key or the reservation through another nexus.
	Changed, Narrowed bool
}

// Apply evaluates a request. It does not modify s.
func (s *State) Apply(r *Request) Result {
	next := *s
	status := next.do(r)
	if status != Good || next.equal(s) && r.Action != UnitReset {
		return Result{State: s, Status: status}
	}
	next.Version++
	if next.Legacy != nil && s.Legacy == nil {
		l := *next.Legacy
		l.Since = next.Version
		next.Legacy = &l
	}
	narrowed := r.outdates() || s.protects(&next) || s.narrows(&next) || s.takesFromOthers(r.Nexus, &next)
	return Result{State: &next, Changed: true, Narrowed: narrowed}
}

// outdates reports whether the request invalidates the commands in flight of all nexuses.
func (r *Request) outdates() bool {
	return r.Action == PreemptAndAbort || r.Action == UnitReset
}

// equal compares all fields that a request can change, except the events, which only accompany other changes.
func (s *State) equal(o *State) bool {
	return s.Generation == o.Generation && s.Type == o.Type && s.Holder == o.Holder && s.APTPL == o.APTPL &&
		s.Legacy == o.Legacy && s.Modes == o.Modes && slices.Equal(s.Registrations, o.Registrations)
}

// do applies r to s in place. s is private to the caller, but its slices are shared.
func (s *State) do(r *Request) Status {
	switch r.Action {
	case LegacyReserve, LegacyRelease, NexusLost, UnitReset:
		return s.legacy(r)
	case ModeSelect:
		return s.selectModes(r)
	}
	if s.Legacy != nil {
		return Conflict
	}
	switch r.Action {
	case Register:
		return s.register(r)
	case RegisterAndIgnore:
		return s.registerAndIgnore(r)
	}
	if own := s.KeyOf(r.Nexus); own == 0 || own != r.Key {
		return Conflict
	}
	switch r.Action {
	case Reserve:
		return s.reserve(r)
	case Release:
		return s.release(r)
	case Clear:
		s.clear(s.Registrations[s.find(r.Nexus)].Nexus)
		return Good
	case Preempt, PreemptAndAbort:
		return s.preempt(r)
	case RegisterAndMove:
		return s.move(r)
	}
	return InvalidFieldInCDB
}

// legacy implements SPC-2 reservations (SPC-2 7.21, 7.24).
func (s *State) legacy(r *Request) Status {
	own := s.Legacy != nil && s.same(s.Legacy.Nexus, r.Nexus)
	switch r.Action {
	case LegacyReserve, LegacyRelease:
		switch {
		case len(s.Registrations) > 0:
			return Conflict
		case r.Action == LegacyRelease && own:
			s.Legacy = nil
		case r.Action == LegacyReserve && s.Legacy == nil:
			s.Legacy = &Legacy{Nexus: r.Nexus}
		case r.Action == LegacyReserve && !own:
			return Conflict
		}
	case NexusLost:
		if own && s.Legacy.Since == r.Since {
			s.Legacy = nil
		}
	case UnitReset:
		if s.Legacy != nil && s.Legacy.Since <= r.Since {
			s.Legacy = nil
		}
		s.Modes.Now = s.Modes.Saved
		s.add(Event{Attention: UnitWasReset, Everybody: true, Except: r.Nexus.Port})
	}
	return Good
}

// reserve is RESERVE (SPC-4 5.13.9).
func (s *State) reserve(r *Request) Status {
	if r.Scope != 0 || !r.Type.Valid() {
		return InvalidFieldInCDB
	}
	own := s.Registrations[s.find(r.Nexus)]
	switch {
	case s.Type == 0:
		s.establish(r.Type, own.Nexus)
	case s.Type != r.Type || !s.Holds(own):
		return Conflict
	}
	return Good
}

func (s *State) establish(t Type, holder Nexus) {
	s.Type = t
	s.Holder = Nexus{}
	if !t.all() {
		s.Holder = holder
	}
}

// release is RELEASE (SPC-4 5.13.11.2).
func (s *State) release(r *Request) Status {
	own := s.Registrations[s.find(r.Nexus)]
	switch {
	case s.Type == 0 || !s.Holds(own):
		return Good
	case r.Scope != 0 || r.Type != s.Type:
		return InvalidRelease
	}
	s.free(own.Nexus)
	return Good
}

// free releases the reservation, and notifies the registrants that had access under it, except by.
func (s *State) free(by Nexus) {
	if s.Type.registrants() {
		s.notify(ReservationsReleased, false, s.others(by))
	}
	s.Type = 0
	s.Holder = Nexus{}
}

// others returns all registered nexuses except by.
func (s *State) others(by Nexus) []Nexus {
	var out []Nexus
	for _, r := range s.Registrations {
		if r.Nexus != by {
			out = append(out, r.Nexus)
		}
	}
	return out
}

// clear is CLEAR (SPC-4 5.13.11.5).
func (s *State) clear(by Nexus) {
	s.notify(ReservationsPreempted, false, s.others(by))
	s.Registrations = nil
	s.Type = 0
	s.Holder = Nexus{}
	s.Generation++
}

// preempt is PREEMPT and PREEMPT AND ABORT (SPC-4 5.13.11.3, 5.13.11.4).
func (s *State) preempt(r *Request) Status {
	own := s.Registrations[s.find(r.Nexus)].Nexus
	takes := s.Type != 0 && r.ServiceKey == s.HolderKey() // the reservation, and not only registrations
	if takes && (r.Scope != 0 || !r.Type.Valid()) {
		return InvalidFieldInCDB
	}
	if !takes && r.ServiceKey == 0 {
		return InvalidFieldInParameters
	}
	everybody := takes && r.ServiceKey == 0 // of a reservation that all registrants hold
	var gone, told []Nexus
	for _, g := range s.Registrations {
		if !everybody && g.Key != r.ServiceKey || takes && g.Nexus == own {
			continue
		}
		gone = append(gone, g.Nexus)
		if g.Nexus != own {
			told = append(told, g.Nexus)
		}
	}
	if !takes && len(gone) == 0 {
		return Conflict
	}
	s.remove(gone)
	s.notify(RegistrationsPreempted, r.Action == PreemptAndAbort, told)
	if takes {
		if s.Type != r.Type {
			s.notify(ReservationsReleased, false, s.others(own))
		}
		s.establish(r.Type, own)
	} else if s.Type.all() && len(s.Registrations) == 0 {
		s.Type = 0
	}
	s.Generation++
	return Good
}

// remove deletes registrations.
func (s *State) remove(gone []Nexus) {
	s.Registrations = slices.DeleteFunc(slices.Clone(s.Registrations), func(r Registration) bool {
		return slices.Contains(gone, r.Nexus)
	})
	if len(s.Registrations) == 0 {
		s.Registrations = nil
	}
}
