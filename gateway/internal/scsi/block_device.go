package scsi

import (
	"context"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// extent is the range of logical blocks in a CDB, with the position of the length field for field pointers.
type extent struct {
	lba    uint64
	blocks uint64
	length int // first byte of the transfer length field
}

// The layouts of SBC-3. The LBA begins at byte 2 (6-byte CDBs: in byte 1), and extent.length is the offset of the
// length.
func extent6(c *Command) extent {
	e := extent{lba: uint64(c.u24(1) & 0x1FFFFF), blocks: uint64(c.CDB[4]), length: 4}
	if e.blocks == 0 {
		e.blocks = 256
	}
	return e
}
func extent10(c *Command) extent { return extent{uint64(c.u32(2)), uint64(c.u16(7)), 7} }
func extent12(c *Command) extent { return extent{uint64(c.u32(2)), uint64(c.u32(6)), 6} }
func extent16(c *Command) extent { return extent{c.u64(2), uint64(c.u32(10)), 10} }

// blockDevice is one initiator's access to the blocks of a logical unit. Commands that read or write use it.
type blockDevice struct {
	unit    *lu.Unit
	backend backend.Backend
	// nonBlocking is backend, or nil if it does not implement that interface.
	nonBlocking backend.NonBlocking
}

// within checks that e lies within the logical unit, and ends c if not. An empty extent may start just past the last
// block.
func (b *blockDevice) within(c *Command, e extent) bool {
	total := b.unit.Blocks()
	if e.lba > total || e.blocks > total-e.lba {
		at := 2
		if len(c.CDB) > 0 && c.CDB[0] < 0x20 {
			at = 1
		}
		c.refuse(sense.LBAOutOfRange, sense.InCDB(at, -1))
		return false
	}
	return true
}

// transferable checks that e lies in the logical unit and does not exceed the MAXIMUM TRANSFER LENGTH (SBC-3
// 6.5.3). It ends c if not.
func (b *blockDevice) transferable(c *Command, e extent) bool {
	if !b.within(c, e) {
		return false
	}
	if e.blocks > uint64(b.unit.Config().Limits.MaxTransfer)>>b.unit.Shift() {
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(e.length, -1))
		return false
	}
	return true
}

// offset and bytes give an extent that is within the logical unit in bytes.
func (b *blockDevice) offset(e extent) int64 { return int64(e.lba << b.unit.Shift()) }
func (b *blockDevice) bytes(e extent) int64  { return int64(e.blocks << b.unit.Shift()) }

// deallocate makes the range read as zeroes; see backend.Deallocate.
func (b *blockDevice) deallocate(ctx context.Context, off, length int64) error {
	return backend.Deallocate(ctx, b.backend, &b.unit.Buffers, off, length)
}
