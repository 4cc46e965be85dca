package scsi

import (
	"context"
	"encoding/binary"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// READ DEFECT DATA(10), READ DEFECT DATA(12) (SBC-3 5.17, 5.18). A replicated volume has neither a primary nor a
// grown defect list: both are empty in every format.

// defectFormats is the number of DEFECT LIST FORMAT values that the standard defines. The other two are vendor-specific
// and reserved.
const defectFormats = 6

// readDefectData10 returns: reserved, PLISTV(4) GLISTV(3) FORMAT(2..0), LENGTH(2).
func readDefectData10(_ context.Context, a *attachment, c *Command) {
	if c.CDB[2]&7 >= defectFormats {
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(2, 2))
		return
	}
	c.reply(append(c.small[:0], 0, c.CDB[2]&0x1F, 0, 0), uint64(c.u16(7)))
}

// readDefectData12 returns: reserved, PLISTV(4) GLISTV(3) FORMAT(2..0), GENERATION CODE(2), LENGTH(4). Only ADDRESS
// DESCRIPTOR INDEX 0 is valid.
func readDefectData12(_ context.Context, a *attachment, c *Command) {
	switch {
	case c.CDB[1]&7 >= defectFormats:
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(1, 2))
	case binary.BigEndian.Uint32(c.CDB[2:]) != 0:
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(2, 7))
	default:
		c.reply(append(c.small[:0], 0, c.CDB[1]&0x1F, 0, 0, 0, 0, 0, 0), uint64(c.u32(6)))
	}
}
