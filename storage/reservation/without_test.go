package reservation

import "testing"

func TestWithout(t *testing.T) {
	a := Nexus{Initiator: "a", Port: 1}
	b := Nexus{Initiator: "b", Port: 1}
	both := []Registration{{a, 1}, {Nexus{Initiator: "a", Port: 2}, 1}, {b, 2}}
	for name, c := range map[string]struct {
		before        State
		registrations int
		reservation   Type
		released      bool
	}{
		"holder":           {State{Registrations: both, Type: WriteExclusiveRegistrants, Holder: a}, 1, 0, true},
		"registrant":       {State{Registrations: both, Type: WriteExclusive, Holder: b}, 1, WriteExclusive, false},
		"one of all":       {State{Registrations: both, Type: WriteExclusiveAll}, 1, WriteExclusiveAll, false},
		"the last of all":  {State{Registrations: both[:2], Type: WriteExclusiveAll}, 0, 0, false},
		"RESERVE of SPC-2": {State{Legacy: &Legacy{Nexus: a}}, 0, 0, false},
	} {
		next := c.before.Without("a")
		released := false
		next.Told(b, 0, func(what Attention, _ bool) { released = what == ReservationsReleased })
		if !next.Valid() || next.Version != 1 || len(next.Registrations) != c.registrations || next.Type != c.reservation ||
			next.Legacy != nil || released != c.released {
			t.Errorf("%s: %+v", name, next)
		}
		if !c.before.Valid() || next.Without("a") != next {
			t.Errorf("%s: the old state was modified, or a repetition changes the new one", name)
		}
	}
}
