package target

import "testing"

// TestNexusOfATarget: sessions of one initiator port with two targets are two nexuses. One that is known without its target is that
// of either.
func TestNexusOfATarget(t *testing.T) {
	r, _ := newRegistry(t, roomy)
	a, _ := admit(t, r, host1, nameA, 1)
	b, _ := admit(t, r, host1, nameB, 1)
	one := a.reservationNexus()
	two := b.reservationNexus()
	if one == two || !r.HasNexus(one) || !r.HasNexus(two) {
		t.Errorf("%+v and %+v", one, two)
	}
	a.End()
	if r.HasNexus(one) || !r.HasNexus(two) {
		t.Error("the end of one session is that of the other")
	}
	one.Target = ""
	if !r.HasNexus(one) {
		t.Error("the nexus is not known without its target")
	}
	b.End()
}
