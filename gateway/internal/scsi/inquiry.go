package scsi

import (
	"context"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/vpd"
)

// inquiry is INQUIRY (SPC-4 6.6): standard data, or a vital product data page.
func inquiry(_ context.Context, a *attachment, c *Command) {
	evpd := c.CDB[1]&0x01 != 0
	page := c.CDB[2]
	allocation := uint64(c.u16(3))
	switch {
	case evpd:
		a.inquiryVPD(c, page, allocation)
	case page != 0:
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(2, 7))
	default:
		data := vpd.Inquiry{Peripheral: vpd.Disk, TPGS: tpgsImplicit, MultiPort: a.multiPort(), ThirdParty: true}
		c.reply(data.Append(c.small[:0], a.unit.Identity()), allocation)
	}
}

// inquiryAbsent handles INQUIRY at a LUN without a logical unit. Such a LUN has no VPD pages. It returns the invalid
// field of the CDB, if any.
func (n *Nexus) inquiryAbsent(c *Command, zero bool) (field sense.Field, bad bool) {
	if c.CDB[1]&0x01 != 0 {
		return sense.InCDB(1, 0), true
	}
	if c.CDB[2] != 0 {
		return sense.InCDB(2, 7), true
	}
	data := vpd.Inquiry{Peripheral: vpd.Absent}
	if zero {
		data.Peripheral = vpd.Nothing
	}
	nothing := vpd.Identity{Vendor: vpd.DefaultVendor, Product: "NO LOGICAL UNIT", Revision: "0"}
	c.reply(data.Append(c.small[:0], nothing), uint64(c.u16(3)))
	return sense.Field{}, false
}
