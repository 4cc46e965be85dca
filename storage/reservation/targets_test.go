package reservation

import (
	"encoding/json"
	"slices"
	"testing"
)

// TestTargets: an initiator port that is logged in to two targets is two nexuses, for registrations and for RESERVE.
func TestTargets(t *testing.T) {
	one, two := targets[0], targets[1]
	s := steps(t, &State{}, reg(one, 1), hold(one, 1, WriteExclusive))
	if s.KeyOf(two) != 0 || s.Allows(two, Write) || !s.Allows(one, Write) {
		t.Error("a reservation that is held through one target is held through the other")
	}
	s = steps(t, s, reg(two, 2), Request{Nexus: two, Key: 2})
	if s.KeyOf(one) != 1 || s.Type != WriteExclusive {
		t.Error("unregistering through one target ended what is held through the other")
	}
	s = steps(t, &State{}, Request{Nexus: one, Action: LegacyReserve})
	if s.Allows(two, Write) {
		t.Error("a RESERVE through one target is held through the other")
	}
	s = steps(t, s, Request{Nexus: two, Action: NexusLost, Since: s.Version})
	if s.Legacy == nil {
		t.Error("the end of the session with one target ended the RESERVE through the other")
	}

	// What a request says of other nexuses is about the same target.
	s = steps(t, &State{}, Request{Nexus: one, ServiceKey: 1, AllPorts: true, SpecIPT: true, Initiators: []Nexus{nexusB}})
	for _, r := range s.Registrations {
		if r.Target != one.Target {
			t.Errorf("registered: %+v", r)
		}
	}
	s = steps(t, s, hold(one, 1, WriteExclusive), Request{Nexus: one, Action: RegisterAndMove, Key: 1, ServiceKey: 3, Destination: nexusC})
	if s.Holder.Target != one.Target || s.HolderKey() != 3 {
		t.Errorf("moved to %+v", s.Holder)
	}
}

// before is a state as commit 8d75519 has stored it: two hosts are registered, and one has reserved.
const before = `{"version":5,"generation":4,"registrations":[` +
	`{"initiator":"iqn.a","isid":[1,0,0,0,0,0],"port":1,"key":1},{"initiator":"iqn.b","isid":[1,0,0,0,0,0],"port":1,"key":2}],` +
	`"type":1,"holder":{"initiator":"iqn.a","isid":[1,0,0,0,0,0],"port":1},` +
	`"events":[{"version":4,"attention":3,"nexuses":[{"initiator":"iqn.b","isid":[1,0,0,0,0,0],"port":1}]}]}`

// TestWithoutTargets: what was stored without targets protects the same hosts. A registration becomes that of the target through
// which its host registers anew.
func TestWithoutTargets(t *testing.T) {
	var s *State
	if err := json.Unmarshal([]byte(before), &s); err != nil || !s.Valid() {
		t.Fatal(err, s)
	}
	one := targets[0]
	two := targets[1]
	b := nexusB
	b.Target = one.Target
	if !s.Allows(one, Write) || !s.Allows(two, Write) || s.Allows(b, Write) || s.KeyOf(b) != 2 {
		t.Error("the rights have changed with the release")
	}
	if got := told(s, b, 3); !slices.Equal(got, []Attention{RegistrationsPreempted}) {
		t.Errorf("b is told %v", got)
	}
	if again, err := json.Marshal(s); err != nil || string(again) != before {
		t.Errorf("stored anew as %s, %v", again, err)
	}
	released := steps(t, s, Request{Nexus: two, Action: Release, Key: 1, Type: WriteExclusive})
	if released.Type != 0 {
		t.Error("the holder can not release")
	}
	res := s.Apply(&Request{Nexus: one, Action: RegisterAndIgnore, ServiceKey: 9})
	next := res.State
	if !next.Valid() || next.Holder != one || next.KeyOf(one) != 9 || next.Allows(two, Write) || len(next.Registrations) != 2 {
		t.Errorf("registered anew: %+v", next)
	}
	if !res.Narrowed {
		t.Error("what the other nexus has under way is let go on")
	}
	// A request without a target means the same registration.
	old := nexusA
	next = steps(t, next, Request{Nexus: old, Key: 9, ServiceKey: 10})
	if next.KeyOf(one) != 10 || !next.Allows(old, Write) || next.Holder != one {
		t.Errorf("without a target: %+v", next)
	}
	next = steps(t, next, Request{Nexus: old, Key: 10})
	if next.KeyOf(one) != 0 || next.Type != 0 {
		t.Errorf("unregistered there: %+v", next)
	}
}
