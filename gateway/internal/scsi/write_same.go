package scsi

import (
	"bytes"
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
// A length of 0 is refused, as WSNZ of the Block Limits page says.
//
// A block of zeroes deallocates the range, which reads back the same. SBC-3 wants the range mapped unless UNMAP is set,
// but stored zeroes would only fill the pool: they reserve nothing once a snapshot shares them. Any other block is
// written even with UNMAP, because the initiator may rely on its content.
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
	if isZeroBlock(block) {
		err = b.deallocate(ctx, b.offset(e), b.bytes(e))
	} else {
		err = backend.Fill(ctx, b.backend, &b.unit.Buffers, b.offset(e), b.bytes(e), block)
	}
	if err != nil {
		c.failBackend(ctx, err, true)
	}
}

// isZeroBlock reports whether the data-out of a WRITE SAME, which is no longer than backend.Zeroes, is all zeroes.
func isZeroBlock(block []byte) bool {
	return len(block) > 0 && bytes.Equal(block, backend.Zeroes[:len(block)])
}
