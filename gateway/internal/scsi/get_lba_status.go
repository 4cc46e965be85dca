package scsi

import (
	"context"
	"encoding/binary"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// lbaStatusMax limits the descriptors in one response. The initiator continues from the end of the last descriptor.
const lbaStatusMax = 128

// lbaStatusReach limits the bytes that one response describes.
const lbaStatusReach = 1 << 30

// getLBAStatus is GET LBA STATUS (SBC-3 5.5):
//
//	0 PARAMETER DATA LENGTH(4)  4 reserved(4)  8 { LBA(8) BLOCKS(4) STATUS reserved(3) }...
//
// The first descriptor begins at the requested LBA, and each next one at the end of the one before. STATUS is 0
// mapped or 1 deallocated. There is room for at least one descriptor, even if the allocation length is shorter.
//
// A descriptor ends at a multiple of the unmap granularity or at the capacity, because Windows stops at the first one
// with a partial slab, and takes its status for the whole slab. A slab is mapped if any of its blocks is.
func getLBAStatus(ctx context.Context, a *attachment, c *Command) {
	start := c.u64(2)
	allocation := uint64(c.u32(10))
	total := a.unit.Blocks()
	if start >= total {
		c.refuse(sense.LBAOutOfRange, sense.InCDB(2, -1))
		return
	}
	most := min(max(int(min(allocation, 1<<20))-8, 16)/16, lbaStatusMax)
	shift, slab := a.unit.Shift(), a.unit.Config().Limits.UnmapGranularity
	off := int64(start << shift)
	end := min(off-off%slab+lbaStatusReach, int64(total<<shift))
	walk := backend.NewWalk(a.backend, off, end-off, slab)
	p := append(c.small[:0], make([]byte, 8)...)
	for n := 0; n < most && off < end; n++ {
		run, err := walk.Next(ctx)
		if err != nil {
			c.failBackend(ctx, err, false)
			return
		}
		p = appendLBAStatus(p, uint64(off>>shift), uint32(run.Length>>shift), run.Allocated)
		off += run.Length
	}
	binary.BigEndian.PutUint32(p, uint32(len(p)-4))
	c.reply(p, allocation)
}

// appendLBAStatus appends a descriptor to the parameter data.
func appendLBAStatus(p []byte, lba uint64, blocks uint32, mapped bool) []byte {
	status := byte(1)
	if mapped {
		status = 0
	}
	p = binary.BigEndian.AppendUint64(p, lba)
	p = binary.BigEndian.AppendUint32(p, blocks)
	return append(p, status, 0, 0, 0)
}
