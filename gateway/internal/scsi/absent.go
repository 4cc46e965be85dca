package scsi

import "github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"

// executeAbsent handles a command to an unmapped LUN (SAM-5 5.11). INQUIRY reports the peripheral qualifier, and REPORT
// LUNS works at LUN 0. REQUEST SENSE returns LOGICAL UNIT NOT SUPPORTED as data. All other commands fail with that
// sense code.
func (n *Nexus) executeAbsent(c *Command) {
	op, _ := allOperations.find(c.CDB)
	if op == nil || len(c.CDB) < len(op.usage) || op.traits&ignoreUA == 0 {
		c.check(sense.Data{Code: sense.LogicalUnitNotSupported}, false)
		return
	}
	last := len(op.usage) - 1
	field, bad := op.badBit(c.CDB)
	if c.CDB[last]&controlNACA != 0 {
		field = sense.InCDB(last, 2)
		bad = true
	}
	number, ok := c.LUN.Number()
	zero := ok && number == 0
	switch {
	case bad:
	case op.opcode() == opInquiry:
		field, bad = n.inquiryAbsent(c, zero)
	case op.opcode() == opRequestSense:
		c.replySense(sense.Data{Code: sense.LogicalUnitNotSupported})
	case op.opcode() == opReportLUNs && zero:
		field, bad = n.replyLUNs(c)
	default:
		c.check(sense.Data{Code: sense.LogicalUnitNotSupported}, false)
	}
	if bad {
		c.check(sense.Data{Code: sense.InvalidFieldInCDB, Field: field}, false)
	}
}
