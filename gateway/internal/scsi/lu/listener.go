package lu

import (
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// Peer is an I_T nexus from the point of view of its logical units.
type Peer struct {
	// Reservation identifies the nexus in reservations.
	Reservation reservation.Nexus

	// Aborted, if not nil, is called when another nexus aborted this one's commands at lun. It must not block and
	// must not call into this package. It calls done once, on any goroutine, when those commands can no longer take
	// effect.
	Aborted func(lun sam.LUN, done func())
}

// Listener is one I_T_L nexus of the logical unit. It survives a change of the mapping's other properties.
type Listener struct {
	Peer       *Peer
	LUN        uint16
	Attentions AttentionQueue
}

// aborted notifies the nexus that its commands were aborted.
func (l *Listener) aborted(done func()) {
	if f := l.Peer.Aborted; f != nil {
		f(sam.FlatLUN(l.LUN), done)
	} else {
		done()
	}
}

// Attach sends the logical unit's notifications to l, until Detach.
func (u *Unit) Attach(l *Listener) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.mu.listeners[l] = struct{}{}
}

// Detach reverses Attach.
func (u *Unit) Detach(l *Listener) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.mu.listeners, l)
}

// Listeners returns the number of I_T_L nexuses of the logical unit.
func (u *Unit) Listeners() int {
	u.mu.Lock()
	defer u.mu.Unlock()
	return len(u.mu.listeners)
}

// Attention establishes a unit attention condition for every nexus except the given one, which may be nil.
func (u *Unit) Attention(code sense.Code, except *Peer) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for l := range u.mu.listeners {
		if l.Peer != except {
			l.Attentions.Add(code)
		}
	}
}

// Reset is a logical unit reset (SAM-5 6.3.3), requested by the nexus by. The mode pages return to their default
// values. Every nexus gets the unit attention code and loses all earlier ones. The commands of the other nexuses
// are aborted, and copies that write to this logical unit end. done is called once, on any goroutine, when none of
// those commands and copies can still take effect.
func (u *Unit) Reset(by *Peer, code sense.Code, done func()) {
	u.mu.Lock()
	u.resetModes()
	others := make([]*Listener, 0, len(u.mu.listeners))
	for l := range u.mu.listeners {
		l.Attentions.Reset(code)
		if l.Peer != by {
			others = append(others, l)
		}
	}
	u.mu.Unlock()
	one := backend.Countdown(len(others)+1, done)
	u.Copies.Reset(one)
	for _, l := range others {
		l.aborted(one)
	}
}
