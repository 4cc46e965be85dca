package scsi

import (
	"context"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/mode"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// MODE SELECT(6), MODE SELECT(10) (SPC-4 6.11, 6.12). Package mode defines the changeable settings. A list that
// would change anything else is refused as a whole. All other nexuses learn of a change by the unit attention
// 2A/01. If other processes serve the logical unit too, its settings are stored with its reservations, and SP saves
// them there.

func modeSelect6(ctx context.Context, a *attachment, c *Command) {
	a.modeSelect(ctx, c, int(c.CDB[4]), false)
}

func modeSelect10(ctx context.Context, a *attachment, c *Command) {
	a.modeSelect(ctx, c, int(c.u16(7)), true)
}

// modeSelect applies a parameter list of n bytes. ten is true for MODE SELECT(10).
func (a *attachment) modeSelect(ctx context.Context, c *Command, n int, ten bool) {
	modes := a.unit.Modes()
	header := a.modeHeader()
	reserver, ok := a.backend.(backend.Reserver)
	shared := ok && modes.Saves
	pf := c.CDB[1]&0x10 != 0
	sp := c.CDB[1]&0x01 != 0
	switch {
	case sp && !shared:
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(1, 0))
		return
	case n == 0 && !sp:
		return
	case n > 0 && !pf:
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(1, 4))
		return
	}
	next := modes.Now
	var fault *mode.Fault
	if n > 0 {
		list, ok := c.parameterList(n)
		if !ok {
			return
		}
		if shared {
			next, fault = modes.SelectList(header, list, ten)
		} else {
			fault = a.unit.SelectModes(&a.nexus.peer, header, list, ten)
		}
	}
	switch {
	case fault == nil && shared:
		a.reserve(ctx, c, reserver, &reservation.Request{
			Nexus: a.nexus.config.Reservation, Action: reservation.ModeSelect, Settings: next, Save: sp,
		})
	case fault == nil:
	case fault.Truncated:
		c.fail(sense.Data{Code: sense.ParameterListLengthError})
	default:
		c.refuse(sense.InvalidFieldInParameters, sense.InData(fault.At, fault.Bit))
	}
}
