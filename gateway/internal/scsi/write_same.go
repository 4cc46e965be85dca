package scsi

import (
	"context"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// WRITE SAME(10), WRITE SAME(16) (SBC-3 5.40, 5.41).

func writeSame10(ctx context.Context, a *attachment, c *Command) {
	a.writeSame(ctx, c, extent10(c), false)
}

func writeSame16(ctx context.Context, a *attachment, c *Command) {
	a.writeSame(ctx, c, extent16(c), c.CDB[1]&0x01 != 0)
}

// writeSame writes one logical block of data-out to all of e; with NDOB (no data-out buffer) the block is zeroes.
// With UNMAP a block of zeroes deallocates instead, and reads back the same. Any other block is written, because
// the initiator may rely on its content. A length of 0 is refused, as WSNZ of the Block Limits page says.
func (b *blockDevice) writeSame(ctx context.Context, c *Command, e extent, ndob bool) {
	if !b.within(c, e) {
		return
	}
	if e.blocks == 0 || e.blocks > uint64(b.unit.Config().Limits.MaxWriteSame)>>b.unit.Shift() {
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(e.length, -1))
		return
	}
	block := backend.Zeroes[:1<<b.unit.Shift()]
	if !ndob {
		c.Transfer = uint64(len(block))
		if len(c.DataOut) != len(block) {
			c.fail(sense.Data{Code: sense.InvalidFieldInCommandIU})
			return
		}
		block = c.DataOut
	}
	var err error
	if c.deallocates(block) {
		err = b.deallocate(ctx, b.offset(e), b.bytes(e))
	} else {
		err = backend.Fill(ctx, b.backend, &b.unit.Buffers, b.offset(e), b.bytes(e), block)
	}
	if err != nil {
		c.failBackend(ctx, err, true)
	}
}
