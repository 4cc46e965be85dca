package disk

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/allocator"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// This file provides the space for defragmentation, which never uses the reserve.

// Layout returns the number of blocks in each state. The blocks by which the file may still grow to avoid fragmentation
// count as free and empty.
func (b *space) Layout() allocator.Counts {
	b.settle.Do(b.markHoles)
	c := b.alloc.Counts()
	growth := b.noteGrowth(c, b.spreadLeft(c))
	c.Free += growth
	c.Empty += growth
	return c
}

// Turnover returns a running count of the blocks that were allocated for writes, and that the index or the raft log has
// released.
func (b *space) Turnover() int64 { return b.turnover.Load() }

// IsFree reports whether all blocks of r are free, have disk space, and are not known to be unreadable.
func (b *space) IsFree(r extent.Run) bool {
	return b.alloc.IsFree(r) && !b.unreadable.within(r.Start, r.Start+extent.Addr(r.N))
}

// FreeAround returns the number of free blocks in the area of a block, or 0 if writes are filling that area.
func (b *space) FreeAround(at extent.Addr) int { return b.alloc.FreeAround(at) }

// AllocateAt allocates the blocks of r, if they are free.
func (b *space) AllocateAt(r extent.Run) bool { return b.alloc.TakeAt(r) }

// AllocateGaps allocates n blocks in the gaps of partly used areas.
func (b *space) AllocateGaps(n uint32) ([]extent.Run, bool) { return b.alloc.TakeGaps(n, nil) }

// AllocateContiguous allocates n blocks, at most an area, in one run or two. It grows the file as needed.
func (b *space) AllocateContiguous(n uint32) ([]extent.Run, bool) {
	runs, ok := b.alloc.TakeContiguous(n, nil)
	if !ok {
		b.spread(n, allocator.Moved)
		runs, ok = b.alloc.TakeContiguous(n, nil)
	}
	return runs, ok
}
