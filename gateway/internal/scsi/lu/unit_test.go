package lu

import (
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/mode"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/vpd"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

func newUnit(t *testing.T) *Unit {
	t.Helper()
	c := Config{
		Identity: vpd.Identity{NAA: [16]byte{0x60}, Serial: "1", Vendor: "A", Product: "P", Revision: "1"},
		Capacity: 1 << 20, BlockLength: 512, Limits: DefaultLimits(),
	}
	u, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	return u
}

// host is a nexus that records the LUNs whose commands were aborted.
type host struct {
	Peer
	over []sam.LUN
}

func newHost(name string) *host {
	h := &host{}
	h.Reservation = reservation.Nexus{Initiator: name, Port: 1}
	h.Aborted = func(lun sam.LUN, done func()) {
		h.over = append(h.over, lun)
		done()
	}
	return h
}

// sees attaches a host at a LUN.
func (h *host) sees(u *Unit, lun uint16) *Listener {
	l := &Listener{Peer: &h.Peer, LUN: lun}
	u.Attach(l)
	return l
}

// told drains the pending unit attentions.
func told(l *Listener) (codes []sense.Code) {
	for code, ok := l.Attentions.Take(); ok; code, ok = l.Attentions.Take() {
		codes = append(codes, code)
	}
	return codes
}

func wantTold(t *testing.T, l *Listener, want ...sense.Code) {
	t.Helper()
	if got := told(l); !slices.Equal(got, want) {
		t.Errorf("%s at LUN %d was told %v, want %v", l.Peer.Reservation.Initiator, l.LUN, got, want)
	}
}

// TestWhoIsTold: a unit attention reaches all listeners, or all except those of one nexus at any LUN, and never a detached one.
func TestWhoIsTold(t *testing.T) {
	u := newUnit(t)
	a := newHost("a")
	b := newHost("b")
	one := a.sees(u, 1)
	two := a.sees(u, 2)
	other := b.sees(u, 300)
	u.Attention(sense.AttentionSpaceThreshold, nil)
	u.Attention(sense.AttentionLUNsChanged, &a.Peer)
	wantTold(t, one, sense.AttentionSpaceThreshold)
	wantTold(t, two, sense.AttentionSpaceThreshold)
	wantTold(t, other, sense.AttentionSpaceThreshold, sense.AttentionLUNsChanged)
	u.Detach(two)
	if err := u.SetCapacity(1 << 21); err != nil || u.Listeners() != 2 {
		t.Fatal(err, u.Listeners())
	}
	wantTold(t, one, sense.AttentionCapacityChanged)
	wantTold(t, two)

	u.Attention(sense.AttentionSpaceThreshold, nil)
	done := false
	u.Reset(&a.Peer, sense.AttentionDeviceReset, func() { done = true })
	wantTold(t, one, sense.AttentionDeviceReset)
	wantTold(t, other, sense.AttentionDeviceReset)
	if len(a.over) != 0 || !slices.Equal(b.over, []sam.LUN{sam.FlatLUN(300)}) || !done {
		t.Errorf("commands of a %v, of b %v are over, done %v", a.over, b.over, done)
	}
}

// TestModes: the other nexuses are notified of a MODE SELECT only if it changes something. A reset undoes the change.
func TestModes(t *testing.T) {
	u := newUnit(t)
	a := newHost("a")
	b := newHost("b")
	own := a.sees(u, 0)
	other := b.sees(u, 0)
	list := append([]byte{0, 0, 0, 0}, u.Modes().Append(nil, mode.Control, 0, mode.Current)...)
	for _, step := range []struct {
		swp  byte
		want []sense.Code
	}{{8, []sense.Code{sense.AttentionModeChanged}}, {8, nil}} {
		list[4+4] = step.swp
		if fault := u.SelectModes(&a.Peer, mode.Header{}, list, false); fault != nil {
			t.Fatal(fault)
		}
		if u.Settings() != reservation.WriteProtect {
			t.Fatal(u.Settings())
		}
		wantTold(t, own)
		wantTold(t, other, step.want...)
	}
	list[4+3] ^= 0xFF
	if fault := u.SelectModes(&a.Peer, mode.Header{}, list, false); fault == nil || u.Settings() != reservation.WriteProtect {
		t.Fatal(fault, u.Settings())
	}
	u.Reset(nil, sense.AttentionDeviceReset, func() {})
	if u.Settings() != 0 {
		t.Fatal(u.Settings())
	}
}

// TestReservations: each event is reported once, with the version that brings it, and an older state reports nothing.
func TestReservations(t *testing.T) {
	u := newUnit(t)
	a := newHost("a")
	b := newHost("b")
	own := a.sees(u, 0)
	other := b.sees(u, 0)
	one := &backend.Reservations{Access: 1, State: &reservation.State{Version: 1}}
	u.SetReservations(one)
	two := &backend.Reservations{Access: 2, State: &reservation.State{Version: 2, Events: []reservation.Event{
		{Nexuses: []reservation.Nexus{b.Reservation}, Version: 2, Attention: reservation.RegistrationsPreempted, Abort: true},
	}}}
	u.SetReservations(two)
	wantTold(t, own)
	wantTold(t, other, sense.AttentionRegistrationsPreempted)
	if len(a.over) != 0 || len(b.over) != 1 {
		t.Errorf("commands of a %v, of b %v are over", a.over, b.over)
	}
	for _, late := range []*backend.Reservations{one, two, {Access: 1, State: two.State}} {
		u.SetReservations(late)
		if u.Reservations() != two {
			t.Fatal("what came late was taken")
		}
	}
	wantTold(t, other)
}

// TestRestoredReservationsWaitForExports: restored reservations may admit a host that was preempted. They must not be used
// under the old access generation, which the copysets may still accept.
func TestRestoredReservationsWaitForExports(t *testing.T) {
	u := newUnit(t)
	fenced := &backend.Reservations{Access: 7, State: &reservation.State{Version: 5}}
	u.SetReservations(fenced)
	u.SetReservations(&backend.Reservations{Access: 1 << 32, Rights: 1 << 32, State: &reservation.State{Version: 1 << 32}})
	if now := u.Reservations(); now != fenced {
		t.Fatalf("version %d is used under access generation %d", now.State.Version, now.Access)
	}
}

// TestReservationsOfLaterEra: the era decides between reservations, whatever their versions.
func TestReservationsOfLaterEra(t *testing.T) {
	u := newUnit(t)
	lost := &backend.Reservations{Access: 7, State: &reservation.State{Version: 5}}
	u.SetReservations(lost)
	restored := &backend.Reservations{Access: 1 << 32, State: &reservation.State{}}
	u.SetReservations(restored)
	if u.Reservations() != restored {
		t.Fatal("the reservations of a later era were ignored")
	}
	u.SetReservations(lost)
	if u.Reservations() != restored {
		t.Fatal("the reservations of an earlier era were taken")
	}
}
