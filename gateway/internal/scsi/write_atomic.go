package scsi

import (
	"context"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// writeAtomic16 is WRITE ATOMIC(16) (SBC-4 5.45), which writes all of its data or nothing. Limits.MaxAtomic is the
// maximum length, the alignment and the granularity, so a transfer is exactly one unit, which never crosses a chunk and
// which the store writes atomically. The table rejects ATOMIC BOUNDARY, which would allow several units. Incomplete
// data is not written.
func writeAtomic16(ctx context.Context, a *attachment, c *Command) {
	e := extent{lba: c.u64(2), blocks: uint64(c.u16(12)), length: 12}
	if !a.within(c, e) || e.blocks == 0 {
		return
	}
	unit := uint64(a.unit.Config().Limits.MaxAtomic) >> a.unit.Shift()
	switch {
	case e.blocks != unit:
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(e.length, 7))
		return
	case e.lba%unit != 0:
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(2, 7))
		return
	}
	data, ok := c.parameterList(int(a.bytes(e)))
	if !ok {
		return
	}
	if err := a.backend.Write(ctx, data, a.offset(e)); err != nil {
		c.failBackend(ctx, err, true)
	}
}
