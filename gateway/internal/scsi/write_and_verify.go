package scsi

import (
	"context"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// WRITE AND VERIFY(10), WRITE AND VERIFY(12), WRITE AND VERIFY(16) (SBC-3 5.37 to 5.39).

func writeAndVerify10(ctx context.Context, a *attachment, c *Command) {
	a.writeAndVerify(ctx, c, extent10(c))
}

func writeAndVerify12(ctx context.Context, a *attachment, c *Command) {
	a.writeAndVerify(ctx, c, extent12(c))
}

func writeAndVerify16(ctx context.Context, a *attachment, c *Command) {
	a.writeAndVerify(ctx, c, extent16(c))
}

// writeAndVerify writes the blocks and reads them back. With BYTCHK 0 they must be readable, and with 1 equal. Other
// values are invalid for this command.
func (b *blockDevice) writeAndVerify(ctx context.Context, c *Command, e extent) {
	mode := c.bytchk()
	if mode > bytchkCompare {
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(1, 2))
		return
	}
	data, ok := b.write(ctx, c, e)
	if !ok || len(data) == 0 {
		return
	}
	e.blocks = uint64(len(data)) >> b.unit.Shift()
	if mode == bytchkMedium {
		data = nil
	}
	b.compare(ctx, c, e, data)
}
