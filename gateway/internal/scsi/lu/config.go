// Package lu implements the logical unit: one volume as a SCSI device, with the state that all its nexuses share. It is
// independent of individual commands.
//
//	config.go       identity, size, per-command limits
//	unit.go         capacity
//	content.go      rollbacks
//	listener.go     the nexuses that see the unit, their notifications, reset
//	attention.go    the queue of unit attentions
//	modes.go        the settings of MODE SELECT
//	reservation.go  this gateway's copy of the reservations
package lu

import (
	"errors"
	"fmt"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/vpd"
)

// Limits bound one command; the Block Limits VPD page announces them. All are bytes except where noted.
type Limits struct {
	MaxTransfer         int64 // longest READ, WRITE, VERIFY; a longer one fails with 05/24/00
	OptimalTransfer     int64 // longest one without a penalty
	MaxUnmap            int64 // sum of all descriptors of one UNMAP
	MaxUnmapDescriptors int   // descriptors of one UNMAP, 1..4095
	MaxWriteSame        int64 // longest WRITE SAME
	// UnmapGranularity is the OPTIMAL UNMAP GRANULARITY and the unit of GET LBA STATUS: a power of two up to 1 MiB. UNMAP
	// frees single Blocks regardless.
	UnmapGranularity int64
	// MaxAtomic is the maximum length of a WRITE ATOMIC: a power of two, or 0 if the command is not supported. The
	// Backend writes each aligned run of that many bytes atomically.
	MaxAtomic int64
}

// DefaultLimits returns the limits of a volume whose NAA designator is not marked. They never change.
func DefaultLimits() Limits {
	return Limits{
		MaxTransfer:         8 << 20,
		OptimalTransfer:     1 << 20,
		MaxUnmap:            256 << 20,
		MaxUnmapDescriptors: 256,
		MaxWriteSame:        16 << 20,
		UnmapGranularity:    backend.Block,
		MaxAtomic:           128 << 10,
	}
}

// LargeUnmapLimits returns the limits of a volume whose NAA designator has the checksum; see package naa.
func LargeUnmapLimits() Limits {
	l := DefaultLimits()
	l.MaxUnmap = 512 << 20 // 2^20 blocks of 512 bytes, the most that libiscsi's conformance tests accept
	l.UnmapGranularity = 64 << 10
	return l
}

// Config describes a logical unit.
type Config struct {
	Identity vpd.Identity

	// Capacity of the volume in bytes, a multiple of BlockLength, at least one block.
	Capacity int64

	Content Content

	// BlockLength is the logical block length in bytes, 512 or 4096. The physical block is backend.Block.
	BlockLength int

	// Limits of one command; see DefaultLimits.
	Limits Limits

	// DescriptorSense is the default of D_SENSE in the Control mode page: sense data in descriptor format.
	DescriptorSense bool
}

// Validate returns an error for the first invalid field.
func (c Config) Validate() error {
	id := c.Identity
	switch {
	case id.NAA[0]>>4 != 6:
		return errors.New("scsi: NAA designator does not begin with 6")
	case !printable(id.Serial, 32):
		return fmt.Errorf("scsi: serial number %q is not 1..32 printable characters", id.Serial)
	case !printable(id.Vendor, 8):
		return fmt.Errorf("scsi: vendor %q is not 1..8 printable characters", id.Vendor)
	case !printable(id.Product, 16):
		return fmt.Errorf("scsi: product %q is not 1..16 printable characters", id.Product)
	case !printable(id.Revision, 4):
		return fmt.Errorf("scsi: revision %q is not 1..4 printable characters", id.Revision)
	case c.BlockLength != 512 && c.BlockLength != 4096:
		return fmt.Errorf("scsi: logical block length %d is neither 512 nor 4096", c.BlockLength)
	case c.Capacity < int64(c.BlockLength) || c.Capacity%int64(c.BlockLength) != 0:
		return fmt.Errorf("scsi: capacity %d is not a positive multiple of %d", c.Capacity, c.BlockLength)
	}
	return c.Limits.validate()
}

func (l Limits) validate() error {
	for _, n := range []int64{l.MaxTransfer, l.OptimalTransfer, l.MaxUnmap, l.MaxWriteSame} {
		if n < backend.Block || n%backend.Block != 0 || n > 1<<40 {
			return fmt.Errorf("scsi: limit %d is not a multiple of %d up to 1 TiB", n, backend.Block)
		}
	}
	if l.MaxAtomic != 0 && (l.MaxAtomic < backend.Block || l.MaxAtomic > l.MaxTransfer || l.MaxAtomic&(l.MaxAtomic-1) != 0) {
		return fmt.Errorf("scsi: atomic write of %d bytes is not a power of two up to the longest transfer", l.MaxAtomic)
	}
	if g := l.UnmapGranularity; g < backend.Block || g > 1<<20 || g&(g-1) != 0 {
		return fmt.Errorf("scsi: unmap granularity %d is not a power of two from %d to 1 MiB", g, backend.Block)
	}
	if l.MaxTransfer > 1<<30 {
		return fmt.Errorf("scsi: longest transfer %d is more than 1 GiB", l.MaxTransfer)
	}
	if l.MaxUnmapDescriptors < 1 || l.MaxUnmapDescriptors > 4095 {
		return fmt.Errorf("scsi: %d UNMAP descriptors is not 1..4095", l.MaxUnmapDescriptors)
	}
	return nil
}

func printable(s string, most int) bool {
	for i := range len(s) {
		if s[i] < 0x20 || s[i] > 0x7E {
			return false
		}
	}
	return len(s) > 0 && len(s) <= most
}
