package scsi

import (
	"context"
	"encoding/binary"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// READ KEYS, READ RESERVATION, REPORT CAPABILITIES and READ FULL STATUS of PERSISTENT RESERVE IN (SPC-4 6.15).

func readKeys(ctx context.Context, a *attachment, c *Command) {
	a.persistentReserveIn(ctx, c, encodeKeys)
}

func readReservation(ctx context.Context, a *attachment, c *Command) {
	a.persistentReserveIn(ctx, c, encodeReservation)
}

func reportCapabilities(ctx context.Context, a *attachment, c *Command) {
	a.persistentReserveIn(ctx, c, encodeCapabilities)
}

func readFullStatus(ctx context.Context, a *attachment, c *Command) {
	a.persistentReserveIn(ctx, c, encodeFullStatus)
}

// persistentReserveIn returns the current reservations, encoded by data. They include changes made through other
// gateways.
func (a *attachment) persistentReserveIn(ctx context.Context, c *Command, data func(*reservation.State) []byte) {
	reserver, ok := a.backend.(backend.Reserver)
	if !ok {
		c.refuse(sense.InvalidOperationCode, sense.InCDB(0, 7))
		return
	}
	now, err := reserver.Reservations(ctx)
	if err != nil {
		c.failBackend(ctx, err, false)
		return
	}
	if !now.State.Allows(a.nexus.config.Reservation, reservation.Query) {
		c.Status = sam.StatusReservationConflict
		return
	}
	c.reply(data(now.State), uint64(c.u16(7)))
}

// prInHeader appends PRGENERATION and ADDITIONAL LENGTH, which prInFinish fills in.
func prInHeader(p []byte, s *reservation.State) []byte {
	p = binary.BigEndian.AppendUint32(p, s.Generation)
	return append(p, 0, 0, 0, 0)
}

// prInFinish sets ADDITIONAL LENGTH of the data that begins at p[0].
func prInFinish(p []byte) []byte {
	binary.BigEndian.PutUint32(p[4:], uint32(len(p)-8))
	return p
}

// encodeKeys returns the data of READ KEYS (SPC-4 6.15.2).
func encodeKeys(s *reservation.State) []byte {
	p := prInHeader(make([]byte, 0, 8+8*len(s.Registrations)), s)
	for _, r := range s.Registrations {
		p = binary.BigEndian.AppendUint64(p, uint64(r.Key))
	}
	return prInFinish(p)
}

// encodeReservation returns the data of READ RESERVATION (SPC-4 6.15.3): one reservation of the whole logical unit, or none.
func encodeReservation(s *reservation.State) []byte {
	p := prInHeader(make([]byte, 0, 24), s)
	if s.Type != 0 {
		p = binary.BigEndian.AppendUint64(p, uint64(s.HolderKey()))
		p = append(p, 0, 0, 0, 0, 0, byte(s.Type), 0, 0)
	}
	return prInFinish(p)
}

// Bytes of REPORT CAPABILITIES (SPC-4 6.15.4).
const (
	sipC  = 0x08 // SPEC_I_PT is supported
	atpC  = 0x04 // ALL_TG_PT is supported
	ptplC = 0x01 // persistence through a loss of power is supported
	tmv   = 0x80 // the type mask is valid
	// allowCommands 011b: TEST UNIT READY is allowed for everybody, and MODE SENSE, REPORT SUPPORTED OPERATION CODES
	// and similar commands are allowed under a write exclusive reservation.
	allowCommands = 0x30
	ptplA         = 0x01 // persistence is active

	typesLow  = 0xEA // WR_EX_AR EX_AC_RO WR_EX_RO EX_AC WR_EX
	typesHigh = 0x01 // EX_AC_AR
)

// encodeCapabilities returns the data of REPORT CAPABILITIES.
func encodeCapabilities(s *reservation.State) []byte {
	active := byte(0)
	if s.APTPL {
		active = ptplA
	}
	return []byte{0, 8, sipC | atpC | ptplC, tmv | allowCommands | active, typesLow, typesHigh, 0, 0}
}

// encodeFullStatus returns the data of READ FULL STATUS (SPC-4 6.15.5).
func encodeFullStatus(s *reservation.State) []byte {
	p := prInHeader(make([]byte, 0, 8+96*len(s.Registrations)), s)
	for _, r := range s.Registrations {
		start := len(p)
		p = binary.BigEndian.AppendUint64(p, uint64(r.Key))
		p = append(p, make([]byte, 16)...)
		if s.Holds(r) {
			p[start+12] = 0x01 // R_HOLDER
			p[start+13] = byte(s.Type)
		}
		binary.BigEndian.PutUint16(p[start+18:], r.Port)
		p = appendTransportID(p, r.Nexus)
		binary.BigEndian.PutUint32(p[start+20:], uint32(len(p)-start-24))
	}
	return prInFinish(p)
}
