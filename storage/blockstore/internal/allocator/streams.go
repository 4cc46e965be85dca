package allocator

import "github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"

// A write gets one run of blocks, so that it takes one I/O. Each whole MiB gets an empty area, which becomes empty again
// when the MiB is replaced. A shorter write goes to the first gap that it fits in the area that its stream is filling.
// Blocks that are written at about the same time therefore end up close together, and a checkpoint can write them with
// a few large writes.
//
//	file  │####│##·#│····│#···│·#··│      # in use   · free
//	             ▲    ▲     ▲    ▲
//	             │    │     └────┴─ half empty: for short writes
//	             │    └ empty: for whole MiBs, and for short writes while there are many
//	             └ mostly in use: defragmentation returns the overwritten block to this gap
//
// If no area has a suitable gap and the file cannot grow, a write is split among the gaps of the emptiest areas.

const (
	// largeBlocks is the smallest allocation that uses the Large stream.
	largeBlocks = 16
	// Short writes leave 1/emptyShare of the free blocks in empty areas, as long as they fit elsewhere.
	emptyShare = 3
	// halfExamined bounds the half-empty areas in which a stream looks for a gap.
	halfExamined = 64
)

// Stream is a class of allocations that fills its own area.
type Stream uint8

const (
	// Small is the stream of small allocations.
	Small Stream = iota
	// Large is the stream of large allocations below the size of an area.
	Large
	// Whole is the stream of whole areas.
	Whole
	// Moved is the stream of blocks that are copied for defragmentation.
	Moved
	streams
)

// StreamOf returns the stream of an allocation of n blocks.
func StreamOf(n uint32) Stream {
	switch {
	case n >= AreaBlocks:
		return Whole
	case n >= largeBlocks:
		return Large
	}
	return Small
}

// SpareOf returns how many free blocks the file may have per block in use, so that s need not split its allocations.
func SpareOf(s Stream) int64 {
	if s == Small {
		return 1
	}
	return 2
}

// Result is the result of Take.
type Result uint8

const (
	// Done means that the blocks were allocated.
	Done Result = iota
	// Grow means that too few free blocks have disk space.
	Grow
	// Fragmented means that there are enough free blocks, but in small pieces.
	Fragmented
	// Full means that the limit is reached.
	Full
)

// Take allocates n blocks, all or none, and appends them to runs. If it would have to split them among gaps, it
// allocates nothing unless force is set.
func (a *Allocator) Take(n uint32, force bool, runs []extent.Run) ([]extent.Run, Result) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case !a.allowsLocked(n):
		return runs, Full
	case a.mu.freeBlocks < uint64(n):
		return runs, Grow
	case !force && a.mu.areas.empty.n < uint64(n/AreaBlocks):
		return runs, Fragmented
	}

	for left := n; left > 0; {
		k := min(left, AreaBlocks)
		s := StreamOf(k)
		b, ok := a.placeLocked(s, k)
		switch {
		case ok:
			runs = a.takeNextLocked(s, b, k, runs)
		case !force && left == n:
			return runs, Fragmented
		default:
			runs = a.splitLocked(min(s, Large), k, AreaBlocks, runs)
		}
		left -= k
	}
	return runs, Done
}

// SetGrowth sets the number of blocks by which the file may still grow for empty areas.
func (a *Allocator) SetGrowth(n uint64) {
	a.mu.Lock()
	a.mu.growth = n
	a.mu.Unlock()
}

// takeNextLocked allocates n free blocks at b, appends them to runs, and makes s continue after them.
func (a *Allocator) takeNextLocked(s Stream, b extent.Addr, n uint32, runs []extent.Run) []extent.Run {
	a.takeLocked(b, n)
	a.mu.next[s] = b + extent.Addr(n)
	return extent.AppendRun(runs, b, n)
}

// placeLocked returns the start of a free run for n blocks of stream s, which are at most an area.
func (a *Allocator) placeLocked(s Stream, n uint32) (extent.Addr, bool) {
	if s == Whole {
		return a.emptyAreaLocked(s)
	}
	if next := a.mu.next[s]; next%AreaBlocks != 0 {
		if b, ok := a.fitLocked(next, n); ok {
			return b, true
		}
	}
	empty := a.mu.areas.empty.n * AreaBlocks
	if empty == 0 || (empty+a.mu.growth)*emptyShare <= a.mu.freeBlocks+a.mu.growth {
		if b, ok := a.gapLocked(n); ok {
			return b, true
		}
	}
	return a.emptyAreaLocked(s)
}

// emptyAreaLocked returns the start of the next empty area after the position of s.
func (a *Allocator) emptyAreaLocked(s Stream) (extent.Addr, bool) {
	empty := &a.mu.areas.empty
	if empty.n == 0 {
		return 0, false
	}
	return empty.next(areaAfter(a.mu.next[s])) * AreaBlocks, true
}

// gapLocked returns the first gap for n blocks in the emptiest of the next half-empty areas that has one.
func (a *Allocator) gapLocked(n uint32) (best extent.Addr, found bool) {
	x := &a.mu.areas
	most := uint16(0)
	for range min(x.half.n, halfExamined) {
		area := x.half.next(a.mu.nextHalf)
		a.mu.nextHalf = area + 1
		if x.free[area] <= most || a.fillingLocked(area) {
			continue
		}
		if b, ok := a.fitLocked(area*AreaBlocks, n); ok {
			best, most = b, x.free[area]
		}
	}
	if most > 0 {
		a.mu.nextHalf = best/AreaBlocks + 1
	}
	return best, most > 0
}

// fillingLocked reports whether a stream is in the middle of an area.
func (a *Allocator) fillingLocked(area extent.Addr) bool {
	for _, next := range a.mu.next {
		if next/AreaBlocks == area && next%AreaBlocks != 0 {
			return true
		}
	}
	return false
}

// fitLocked returns the first free run of n blocks that starts between from and the end of its area. The run may extend
// into the next area if that is empty.
func (a *Allocator) fitLocked(from extent.Addr, n uint32) (extent.Addr, bool) {
	end := a.areaEndLocked(from)
	reach := end
	if end < a.mu.blocks && a.mu.areas.free[end/AreaBlocks] == AreaBlocks {
		reach += AreaBlocks
	}
	for {
		b, ok := a.nextFreeLocked(from, end)
		if !ok || b+extent.Addr(n) > reach {
			return 0, false
		}
		k := a.runLenLocked(b, n)
		if k == n {
			return b, true
		}
		from = b + extent.Addr(k)
	}
}

// splitLocked allocates n blocks from the gaps of the area that s is filling, and then of the emptiest areas with up to
// limit free blocks. These must have enough.
func (a *Allocator) splitLocked(s Stream, n uint32, limit uint16, runs []extent.Run) []extent.Run {
	for n > 0 {
		b, ok := a.restLocked(s)
		if !ok {
			area, _ := a.mu.areas.emptiest(a.mu.next[s], limit)
			b, _ = a.nextFreeLocked(area*AreaBlocks, a.areaEndLocked(area*AreaBlocks))
		}
		k := a.runLenLocked(b, min(n, uint32(a.areaEndLocked(b)-b)))
		runs = a.takeNextLocked(s, b, k, runs)
		n -= k
	}
	return runs
}

// restLocked returns the next free block of the area that s is filling, if there is one.
func (a *Allocator) restLocked(s Stream) (extent.Addr, bool) {
	next := a.mu.next[s]
	if next >= a.mu.blocks || next%AreaBlocks == 0 {
		return 0, false
	}
	return a.nextFreeLocked(next, a.areaEndLocked(next))
}
