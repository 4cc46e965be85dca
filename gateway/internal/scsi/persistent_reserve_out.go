package scsi

import (
	"context"
	"encoding/binary"
	"errors"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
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
	case length < prOutLength || uint64(length) > uint64(prOutMax):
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
	if err := parsePROut(c.DataOut[:length], r); err != nil {
		c.fail(sense.Data{Code: parameterError(err)})
		return
	}
	a.reserve(ctx, c, reserver, r)
}

// parameterError returns the sense code for an error of parsePROut.
func parameterError(err error) sense.Code {
	switch {
	case errors.Is(err, errPROutLength):
		return sense.ParameterListLengthError
	case errors.Is(err, errTooManyTransportIDs):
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

// Limits of a PERSISTENT RESERVE OUT parameter list.
const (
	// prOutLength is the length of a parameter list without TransportIDs, in bytes.
	prOutLength = 24
	// transportIDsMax bounds the TransportIDs of one list.
	transportIDsMax = 64
	// prOutMax is the longest accepted parameter list, in bytes.
	prOutMax = prOutLength + 4 + transportIDsMax*(transportHeader+additionalMax)
)

// Errors of a parameter list, with their sense codes.
var (
	errPROutLength         = errors.New("scsi: invalid parameter list length")       // 05/1A/00
	errPROutField          = errors.New("scsi: invalid field in the parameter list") // 05/26/00
	errTooManyTransportIDs = errors.New("scsi: too many TransportIDs in a list")     // 05/55/04
)

// parsePROut decodes the parameter list of PERSISTENT RESERVE OUT into r, whose Nexus, Action, Scope and Type are
// already set. p has exactly the length in the CDB and is not retained. Package storage/reservation gives the fields
// their meaning.
//
// For all service actions except REGISTER AND MOVE, the list is:
//
//	0  RESERVATION KEY(8) | 8  SERVICE ACTION RESERVATION KEY(8) | 16 obsolete(4)
//	20 SPEC_I_PT(3) ALL_TG_PT(2) APTPL(0) | 21 reserved | 22 obsolete(2)
//	24 LENGTH(4) | 28 TransportIDs                         with SPEC_I_PT only
//
// For REGISTER AND MOVE:
//
//	0  RESERVATION KEY(8) | 8  SERVICE ACTION RESERVATION KEY(8) | 16 reserved
//	17 UNREG(1) APTPL(0) | 18 RELATIVE TARGET PORT IDENTIFIER(2) | 20 LENGTH(4) | 24 TransportID
//
// Input is bounded before it is parsed: a name by iscsiNameMax, a list by transportIDsMax, and both by the bytes
// received.
func parsePROut(p []byte, r *reservation.Request) error {
	if len(p) < prOutLength || len(p) > prOutMax {
		return errPROutLength
	}
	r.Key = reservation.Key(binary.BigEndian.Uint64(p))
	r.ServiceKey = reservation.Key(binary.BigEndian.Uint64(p[8:]))
	if r.Action == reservation.RegisterAndMove {
		return parseRegisterAndMove(p, r)
	}
	r.SpecIPT = p[20]&0x08 != 0
	r.AllPorts = p[20]&0x04 != 0
	r.APTPL = p[20]&0x01 != 0
	if r.SpecIPT && r.Action == reservation.Register {
		return parseInitiators(p, r)
	}
	if len(p) != prOutLength {
		return errPROutLength
	}
	return nil
}

// parseInitiators decodes the TransportIDs of SPEC_I_PT.
func parseInitiators(p []byte, r *reservation.Request) error {
	if len(p) < prOutLength+4 || uint64(binary.BigEndian.Uint32(p[prOutLength:])) != uint64(len(p)-prOutLength-4) {
		return errPROutLength
	}
	for rest := p[prOutLength+4:]; len(rest) > 0; {
		n, length, ok := parseTransportID(rest)
		switch {
		case !ok:
			return errPROutField
		case len(r.Initiators) == transportIDsMax:
			return errTooManyTransportIDs
		}
		n.Port = r.Nexus.Port
		r.Initiators = append(r.Initiators, n)
		rest = rest[length:]
	}
	return nil
}

// parseRegisterAndMove decodes the fields that only REGISTER AND MOVE has.
func parseRegisterAndMove(p []byte, r *reservation.Request) error {
	r.Unregister = p[17]&0x02 != 0
	r.APTPL = p[17]&0x01 != 0
	if uint64(binary.BigEndian.Uint32(p[20:])) != uint64(len(p)-prOutLength) {
		return errPROutLength
	}
	n, length, ok := parseTransportID(p[prOutLength:])
	if !ok || length != len(p)-prOutLength || n.AnyISID {
		return errPROutField
	}
	n.Port = binary.BigEndian.Uint16(p[18:])
	if n.Port == 0 {
		return errPROutField
	}
	r.Destination = n
	return nil
}
