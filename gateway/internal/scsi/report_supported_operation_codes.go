package scsi

import (
	"context"
	"encoding/binary"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// reportSupportedOperationCodes is REPORT SUPPORTED OPERATION CODES (SPC-4 6.35), generated from the command table.
// RCTD adds a command timeouts descriptor to each command.
//
//	all commands  LENGTH(4) { OPCODE  0  SERVICE ACTION(2)  0  CTDP(1) SERVACTV(0)  CDB LENGTH(2)  [timeouts(12)] }...
//	one command   0  CTDP(7) SUPPORT(2..0)  CDB SIZE(2)  CDB USAGE DATA  [timeouts(12)]
//	timeouts      000A  0  COMMAND SPECIFIC  NOMINAL(4)  RECOMMENDED(4)
//
// NOMINAL COMMAND PROCESSING TIMEOUT is not reported. RECOMMENDED COMMAND TIMEOUT is in seconds.
func reportSupportedOperationCodes(_ context.Context, a *attachment, c *Command) {
	rctd := c.CDB[2]&0x80 != 0
	option := c.CDB[2] & 7
	opcode := c.CDB[3]
	action := c.u16(4)
	p, ok := a.nexus.operations.appendReport(c.small[:0], option, opcode, action, rctd)
	if !ok {
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(2, 2))
		return
	}
	c.reply(p, uint64(c.u32(6)))
}

// Values of REPORTING OPTIONS (SPC-4 6.35.1).
const (
	reportAll          = 0
	reportOpcode       = 1 // operation code without service actions
	reportAction       = 2 // operation code with service action
	reportOpcodeAction = 3 // either, the service action 0 where there is none
)

// Values of SUPPORT (SPC-4 6.35.3).
const (
	supportNone     = 1
	supportStandard = 3
)

// appendAllCommands appends the all_commands data.
func appendAllCommands(p []byte, all []operation, timeouts bool) []byte {
	start := len(p)
	p = append(p, 0, 0, 0, 0)
	for i := range all {
		o := &all[i]
		var flags byte
		var action uint16
		if o.action {
			flags |= 0x01
			action = uint16(o.usage[1] & serviceActionMask)
		}
		if timeouts {
			flags |= 0x02
		}
		p = append(p, o.usage[0], 0)
		p = binary.BigEndian.AppendUint16(p, action)
		p = append(p, 0, flags)
		p = binary.BigEndian.AppendUint16(p, uint16(len(o.usage)))
		if timeouts {
			p = o.appendTimeouts(p)
		}
	}
	binary.BigEndian.PutUint32(p[start:], uint32(len(p)-start-4))
	return p
}

// appendUnsupported appends the one_command data of a command that is not supported.
func appendUnsupported(p []byte) []byte { return append(p, 0, supportNone, 0, 0) }

// appendOneCommand appends the one_command data of o.
func (o *operation) appendOneCommand(p []byte, timeouts bool) []byte {
	support := byte(supportStandard)
	if timeouts {
		support |= 0x80
	}
	p = append(p, 0, support)
	p = binary.BigEndian.AppendUint16(p, uint16(len(o.usage)))
	p = append(p, o.usage...)
	if timeouts {
		p = o.appendTimeouts(p)
	}
	return p
}

func (o *operation) appendTimeouts(p []byte) []byte {
	p = append(p, 0, 0x0A, 0, 0, 0, 0, 0, 0)
	return binary.BigEndian.AppendUint32(p, o.timeout)
}
