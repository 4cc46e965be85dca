package scsi

import (
	"context"
	"errors"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/prwire"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// persistentReserveOut is PERSISTENT RESERVE OUT (SPC-4 6.16), all service actions: their codes are those of
// reservation.Action.
func persistentReserveOut(ctx context.Context, a *attachment, c *Command) {
	reserver, ok := a.backend.(backend.Reserver)
	if !ok {
		c.refuse(sense.InvalidOperationCode, sense.InCDB(0, 7))
		return
	}
	length := c.u32(5)
	c.Transfer = uint64(length)
	switch {
	case length < prwire.OutLength || uint64(length) > uint64(prwire.OutMax):
		c.fail(sense.Data{Code: sense.ParameterListLengthError})
		return
	case uint64(len(c.DataOut)) < uint64(length):
		c.fail(sense.Data{Code: sense.InvalidFieldInCommandIU})
		return
	}
	r := &reservation.Request{
		Nexus: a.nexus.config.Reservation, Action: reservation.Action(c.CDB[1] & serviceActionMask),
		Scope: c.CDB[2] >> 4, Type: reservation.Type(c.CDB[2] & 0x0F),
	}
	if err := prwire.ParseOut(c.DataOut[:length], r); err != nil {
		c.fail(sense.Data{Code: parameterError(err)})
		return
	}
	a.reserve(ctx, c, reserver, r)
}

// parameterError returns the sense code for an error of package prwire.
func parameterError(err error) sense.Code {
	switch {
	case errors.Is(err, prwire.ErrLength):
		return sense.ParameterListLengthError
	case errors.Is(err, prwire.ErrMany):
		return sense.InsufficientRegistrations
	}
	return sense.InvalidFieldInParameters
}

// reserve requests a change of the reservations and ends c with its result.
func (a *attachment) reserve(ctx context.Context, c *Command, reserver backend.Reserver, r *reservation.Request) {
	status, err := reserver.Reserve(ctx, r)
	if err != nil {
		c.failBackend(ctx, err, false)
		return
	}
	switch status {
	case reservation.Good:
	case reservation.Conflict:
		c.Status = sam.StatusReservationConflict
	case reservation.InvalidFieldInCDB:
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(2, 7))
	case reservation.InvalidFieldInParameters:
		c.fail(sense.Data{Code: sense.InvalidFieldInParameters})
	case reservation.InvalidRelease:
		c.fail(sense.Data{Code: sense.InvalidRelease})
	case reservation.NoResources:
		c.fail(sense.Data{Code: sense.InsufficientRegistrations})
	default:
		c.fail(sense.Data{Code: sense.InternalTargetFailure})
	}
}
