package scsi

import (
	"context"
	"encoding/binary"
	"math"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// lbaStatusMax limits the descriptors in one response, and thus the calls to the Backend. The initiator continues from
// the end of the last descriptor.
const lbaStatusMax = 128

// lbaStatusReach limits the bytes that one response describes.
const lbaStatusReach = 1 << 30

// getLBAStatus is GET LBA STATUS (SBC-3 5.5):
//
//	0 PARAMETER DATA LENGTH(4)  4 reserved(4)  8 { LBA(8) BLOCKS(4) STATUS reserved(3) }...
//
// The first descriptor begins at the requested LBA, and each next one at the end of the one before. STATUS is 0
// mapped or 1 deallocated. There is room for at least one descriptor, even if the allocation length is shorter.
func getLBAStatus(ctx context.Context, a *attachment, c *Command) {
	start := c.u64(2)
	allocation := uint64(c.u32(10))
	total := a.unit.Blocks()
	if start >= total {
		c.refuse(sense.LBAOutOfRange, sense.InCDB(2, -1))
		return
	}
	most := min(max(int(min(allocation, 1<<20))-8, 16)/16, lbaStatusMax)
	end := min(total-start, lbaStatusReach>>a.unit.Shift()) + start
	p := append(c.small[:0], make([]byte, 8)...)
	for n := 0; n < most && start < end; n++ {
		mapped, blocks, err := a.lbaRun(ctx, start, end)
		if err != nil {
			c.failBackend(ctx, err, false)
			return
		}
		status := byte(1)
		if mapped {
			status = 0
		}
		p = binary.BigEndian.AppendUint64(p, start)
		p = binary.BigEndian.AppendUint32(p, uint32(min(blocks, math.MaxUint32)))
		p = append(p, status, 0, 0, 0)
		start += blocks
	}
	binary.BigEndian.PutUint32(p, uint32(len(p)-4))
	c.reply(p, allocation)
}

// lbaRun returns the number of consecutive logical blocks from lba, and before end, that have the same state: at least
// one. A logical block never spans two backend.Blocks, so only a faulty Backend could return a partial block, which is
// rounded up.
func (b *blockDevice) lbaRun(ctx context.Context, lba, end uint64) (mapped bool, blocks uint64, err error) {
	length := int64((end - lba) << b.unit.Shift())
	mapped, run, err := b.backend.Allocated(ctx, int64(lba<<b.unit.Shift()), length)
	if err != nil {
		return false, 0, err
	}
	run = min(max(run, 1), length)
	return mapped, uint64(run+(1<<b.unit.Shift())-1) >> b.unit.Shift(), nil
}
