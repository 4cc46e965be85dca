package scsi

import (
	"context"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// operation is one supported command: one line of the table in operations.go. Dispatch, Classify, the check of CDB
// length and reserved bits, and REPORT SUPPORTED OPERATION CODES all use this table.
type operation struct {
	name string

	// usage is the CDB usage data (SPC-4 6.35.3): the operation code, the service action if there is one, and a one for
	// each supported bit. It is as long as the CDB; the last byte is CONTROL. A CDB with any other bit set fails with
	// 05/24/00, so an unsupported option needs no code: it is just left out here.
	usage []byte

	// action is set if byte 1 (bits 4..0) of usage is a service action.
	action bool

	// ignored are obsolete bits of CDB byte 1 (FUA_NV, RARC, the LUN of SCSI-2) that some initiators still set.
	// They have no effect and are not refused.
	ignored byte

	traits  traits
	timeout uint32 // recommended command timeout, seconds (SPC-4 6.35.4)
	run     func(ctx context.Context, a *attachment, c *Command)
}

// traits are the properties of a command that the dispatch needs.
type traits uint16

const (
	blocking    traits = 1 << iota // calls the Backend, so may block
	writes                         // changes the volume: refused on a read-only mapping
	dataIn                         // may send data to the initiator
	dataOut                        // may take data from the initiator
	copies                         // may change other logical units, and checks their protection by itself
	whileErased                    // runs during a rollback, and after an unfinished SANITIZE (SBC-4 4.11)
	reserves                       // may change the reservations or data stored with them
	ignoreUA                       // runs with a unit attention pending, which it neither reports nor clears (SAM-5 5.14)
	repeatable                     // see Class.Repeatable
)

func (o *operation) opcode() byte { return o.usage[0] }

// serviceActionMask is the SERVICE ACTION field in byte 1 of a CDB.
const serviceActionMask = 0x1F

// controlNACA is the NACA bit of the CONTROL byte (SAM-5 5.2).
const controlNACA = 0x04

// Direction is the direction of a command's data.
type Direction byte

// Directions.
const (
	DirectionNone Direction = iota
	DirectionIn             // to the initiator
	DirectionOut            // from the initiator
)

// Class is the result of Classify.
type Class struct {
	// Blocking is set if the command may block in the Backend. Otherwise Execute serves it immediately from memory.
	Blocking bool

	// Writes is set when the command may change a volume or the reservations, so that its abort has to be fenced.
	// The volume may be that of another logical unit (Command.FenceElsewhere).
	Writes bool

	// Repeatable is set for READ and WRITE. A retry has the same result whether or not the command has had an effect.
	Repeatable bool

	// Direction is the possible direction of the command's data; a command may have no data.
	Direction Direction
}

// Classify classifies a command by its CDB alone. It is cheap and never fails: an unknown CDB has the zero Class.
func Classify(cdb []byte) Class {
	if len(cdb) == 0 {
		return Class{}
	}
	o, _ := allOperations.find(cdb)
	if o == nil {
		return Class{}
	}
	c := Class{Blocking: o.traits&blocking != 0, Writes: o.traits&(writes|copies|reserves) != 0, Repeatable: o.traits&repeatable != 0}
	switch {
	case o.traits&dataIn != 0:
		c.Direction = DirectionIn
	case o.traits&dataOut != 0:
		c.Direction = DirectionOut
	}
	return c
}

// admit does the checks that all commands share. It returns nil if a check ended the command.
func (a *attachment) admit(c *Command) *operation {
	op, known := allOperations.find(c.CDB)
	switch {
	case op == nil && known: // SPC-4 4.2.5.2: a service action that is not supported
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(1, 4))
		return nil
	case op == nil:
		c.refuse(sense.InvalidOperationCode, sense.InCDB(0, 7))
		return nil
	}
	c.content = c.arrival.content
	if !c.arrival.recorded {
		c.content = a.unit.Content()
	}
	if op.traits&ignoreUA == 0 {
		if code, ok := a.Attentions.Take(); ok {
			c.fail(sense.Data{Code: code})
			return nil
		}
	}
	if !a.ready(c, op) {
		return nil
	}
	if len(c.CDB) < len(op.usage) {
		c.fail(sense.Data{Code: sense.InvalidFieldInCDB})
		return nil
	}
	last := len(op.usage) - 1
	if c.CDB[last]&controlNACA != 0 {
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(last, 2))
		return nil
	}
	if field, bad := op.badBit(c.CDB); bad {
		c.refuse(sense.InvalidFieldInCDB, field)
		return nil
	}
	if op.traits&writes != 0 && !a.writable(c) {
		return nil
	}
	if op.traits&blocking != 0 {
		a.nexus.config.Disks.Use()
	}
	return op
}

// ready checks a command against rollbacks and an unfinished SANITIZE, and ends c if it cannot run.
func (a *attachment) ready(c *Command, op *operation) bool {
	if op.traits&(whileErased|ignoreUA) != 0 {
		return true
	}
	if code := a.unit.CheckContent(c.content); code != sense.NoSense {
		a.Attentions.Drop(code) // it is reported now
		c.fail(sense.Data{Code: code})
		return false
	}
	if code := a.unfinishedSanitize(); code != sense.NoSense {
		c.fail(sense.Data{Code: code})
		return false
	}
	return true
}

// writable reports whether the volume may be written, and ends c if not.
func (a *attachment) writable(c *Command) bool {
	code := a.protection()
	if code != sense.NoSense {
		c.fail(sense.Data{Code: code})
	}
	return code == sense.NoSense
}

// protection returns the sense code of the write protection, NoSense if there is none.
func (a *attachment) protection() sense.Code {
	switch {
	case a.readOnly:
		return sense.WriteProtected
	case a.unit.Settings()&reservation.WriteProtect != 0:
		return sense.SoftwareWriteProtected
	}
	return sense.NoSense
}
