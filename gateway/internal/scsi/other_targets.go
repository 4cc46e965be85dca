package scsi

import (
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/thirdparty"
	"github.com/ashlar-storage/ashlar/gateway/internal/throttle"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// OtherTargets are the logical units that a nexus' copies may access beyond its own, as of one moment. Two values are
// equal if nothing has changed between their moments.
type OtherTargets interface {
	// Find returns the logical unit with a designator of the given type. It returns nil unless the nexus could access the
	// logical unit at that moment, and still can. It does not block.
	Find(kind byte, value []byte) *OtherUnit
}

// OtherUnit is a logical unit of another target.
type OtherUnit struct {
	Unit *lu.Unit
	// Content is that of Unit at the moment of the OtherTargets.
	Content  lu.Content
	Backend  backend.Backend
	ReadOnly bool
	// Flow is the nexus' queue at the limit of the volume, or nil.
	Flow *throttle.Flow
	// Reservation is the nexus whose rights under the reservations of Unit apply.
	Reservation reservation.Nexus
	// Present reports whether the nexus still has this access. It changes before the reservations of Unit do.
	Present func() bool
}

// otherTargets returns the other targets of the nexus as of now, or nil.
func (n *Nexus) otherTargets() OtherTargets {
	if n.config.OtherTargets == nil {
		return nil
	}
	return n.config.OtherTargets()
}

// copyUnit describes the logical unit as a source or destination. Its attachment has no LUN, and is not a listener of
// the logical unit: the initiator's own sessions at that target get the unit attentions.
func (o *OtherUnit) copyUnit() *thirdparty.Unit {
	a := &attachment{
		listener:    &listener{nexus: &Nexus{config: NexusConfig{Reservation: o.Reservation}}},
		blockDevice: blockDevice{unit: o.Unit, backend: o.Backend},
		readOnly:    o.ReadOnly,
		flow:        o.Flow,
	}
	current := func() *attachment {
		if o.Present() {
			return a
		}
		return nil
	}
	return copyBackend{a, o.Content, current}.unit()
}
