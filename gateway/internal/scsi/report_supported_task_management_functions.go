package scsi

import (
	"context"
	"encoding/binary"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// taskReportLength is the length of the data with REPD, in bytes.
const taskReportLength = 16

// reportSupportedTaskManagementFunctions is REPORT SUPPORTED TASK MANAGEMENT FUNCTIONS (SPC-4 6.36). It returns 4
// bytes, or 16 with REPD, without timeouts.
func reportSupportedTaskManagementFunctions(_ context.Context, a *attachment, c *Command) {
	allocation := c.u32(6)
	if allocation < 4 {
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(6, -1))
		return
	}
	p := append(c.small[:0], make([]byte, taskReportLength)...)
	binary.BigEndian.PutUint16(p, uint16(a.nexus.config.TaskManagement))
	if c.CDB[2]&0x80 != 0 {
		p[3] = taskReportLength - 4
	} else {
		p = p[:4]
	}
	c.reply(p, uint64(allocation))
}
