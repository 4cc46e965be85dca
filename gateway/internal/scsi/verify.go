package scsi

import (
	"context"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// VERIFY(10), VERIFY(12), VERIFY(16) (SBC-3 5.29 to 5.31).

func verify10(ctx context.Context, a *attachment, c *Command) { a.verify(ctx, c, extent10(c)) }
func verify12(ctx context.Context, a *attachment, c *Command) { a.verify(ctx, c, extent12(c)) }
func verify16(ctx context.Context, a *attachment, c *Command) { a.verify(ctx, c, extent16(c)) }

// BYTCHK values (SBC-3 5.29, table 86).
const (
	bytchkMedium   = 0 // no data-out: the blocks must be readable
	bytchkCompare  = 1 // as many blocks of data-out
	bytchkReserved = 2
	bytchkSame     = 3 // one block of data-out, to be found in every block
)

// bytchk returns the BYTCHK field of the CDB.
func (c *Command) bytchk() byte { return c.CDB[1] >> 1 & 3 }

// verify reads e and compares it as BYTCHK says.
func (b *blockDevice) verify(ctx context.Context, c *Command, e extent) {
	mode := c.bytchk()
	if mode == bytchkReserved {
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(1, 2))
		return
	}
	if !b.transferable(c, e) {
		return
	}
	if e.blocks == 0 {
		return
	}
	var expect []byte
	if mode != bytchkMedium {
		n := b.bytes(e)
		if mode == bytchkSame {
			n = 1 << b.unit.Shift()
		}
		var ok bool
		if expect, ok = c.parameterList(int(n)); !ok {
			return
		}
	}
	b.compare(ctx, c, e, expect)
}

// compare reads e and compares it with expect, which is nil, one logical block or as long as e; see backend.Compare. The
// first byte that differs ends c with MISCOMPARE, its offset within e as INFORMATION.
func (b *blockDevice) compare(ctx context.Context, c *Command, e extent, expect []byte) {
	at, err := backend.Compare(ctx, b.backend, &b.unit.Buffers, b.offset(e), b.bytes(e), expect)
	switch {
	case err != nil:
		c.failBackend(ctx, err, false)
	case at >= 0:
		c.fail(sense.Data{Code: sense.MiscompareDuringVerify, Info: uint64(at), HasInfo: true})
	}
}
