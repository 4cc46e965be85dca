package scsi

import (
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/thirdparty"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/vpd"
)

// vpdPages are the vital product data pages, in ascending order.
var vpdPages = [...]byte{
	vpd.PageSupported, vpd.PageSerial, vpd.PageIdentification, vpd.PageExtended, vpd.PageModePolicy,
	vpd.PageThirdParty, vpd.PageBlockLimits, vpd.PageBlockCharacteristics, vpd.PageProvisioning,
}

// inquiryVPD handles INQUIRY with EVPD.
func (a *attachment) inquiryVPD(c *Command, page byte, allocation uint64) {
	id := a.unit.Config().Identity
	p := vpd.Begin(c.small[:0], page)
	switch page {
	case vpd.PageSupported:
		p = append(p, vpdPages[:]...)
	case vpd.PageSerial:
		p = vpd.AppendSerial(p, id)
	case vpd.PageIdentification:
		p = vpd.AppendIdentification(p, id, a.nexus.config.TargetPort)
	case vpd.PageExtended:
		p = vpd.AppendExtended(p, sense.Max)
	case vpd.PageModePolicy:
		p = vpd.AppendModePolicy(p)
	case vpd.PageThirdParty:
		p = thirdparty.AppendPage(p, a.unit.BlockLength())
	case vpd.PageBlockLimits:
		p = blockLimits(a.unit).Append(p)
	case vpd.PageBlockCharacteristics:
		p = vpd.AppendCharacteristics(p)
	case vpd.PageProvisioning:
		p = vpd.AppendProvisioning(p, byte(thresholdSet-a.unit.Shift()))
	default:
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(2, 7))
		return
	}
	c.reply(vpd.End(p), allocation)
}

// thresholdSet is log2 of the bytes of one threshold set resource (SBC-3 6.5.4), the unit in which space is reported
// for AttentionSpaceThreshold. The thresholds belong to the pool, and an initiator cannot set them.
const thresholdSet = 24

// blockLimits returns the values of the Block Limits page. backend.Block is the physical block.
func blockLimits(u *lu.Unit) vpd.BlockLimits {
	l := u.Config().Limits
	shift := u.Shift()
	granularity, atomic := uint32(backend.Block>>shift), uint32(l.MaxAtomic>>shift)
	return vpd.BlockLimits{
		CompareAndWrite: compareAndWriteMax, Granularity: uint16(granularity),
		Transfer: uint32(l.MaxTransfer >> shift), OptimalTransfer: uint32(l.OptimalTransfer >> shift),
		Unmap: uint32(l.MaxUnmap >> shift), UnmapDescriptors: uint32(l.MaxUnmapDescriptors),
		UnmapGranularity: uint32(l.UnmapGranularity >> shift), WriteSame: uint64(l.MaxWriteSame >> shift),
		Atomic: atomic, AtomicAlignment: atomic, AtomicGranularity: atomic,
	}
}
