package allocator

import (
	"fmt"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// Blocks are allocated area by area: first the free blocks of one area in order, then those of the emptiest nearby
// area. Blocks that are written at about the same time therefore end up close together, even for small random writes,
// and a checkpoint can write them with a few large writes. Overwrites empty the old areas again, the oldest ones most.
//
//	file  │####│#··#│····│#·#·│·#··│      # in use   · free
//	        full      ▲next     then the last: three of four are free
//
// Large payloads have their own stream, which uses only emptier areas, because they are written and read as a whole,
// with one I/O per fragment. Defragmentation uses only empty areas. The file may grow more for it than for other
// streams, because the old locations eventually become empty areas. Surplus empty areas are returned to the file system
// (TakeSurplus).

const (
	// AreaBlocks is the size of an area. It is a multiple of wordBlocks and fits in 16 bits.
	AreaBlocks = 256
	// areasExamined bounds the search for the emptiest area, so that its cost does not grow with the file.
	areasExamined = 4096
	// largeBlocks is the smallest allocation that uses the Large stream.
	largeBlocks = 16
)

// Stream is a class of allocations that fills its own area.
type Stream uint8

const (
	// Small is the stream of small allocations.
	Small Stream = iota
	// Large is the stream of large allocations.
	Large
	// Defrag is the stream of blocks that are copied for defragmentation.
	Defrag
	streams
)

// StreamOf returns the stream of an allocation of n blocks.
func StreamOf(n uint32) Stream {
	if n >= largeBlocks {
		return Large
	}
	return Small
}

// fragmentedBelow is the number of free blocks below which an area is not worth starting if the file can grow instead.
// For Small, at one half, free runs average two blocks; for Large, at seven eighths, eight blocks.
var fragmentedBelow = [streams]uint16{Small: AreaBlocks / 2, Large: AreaBlocks * 7 / 8, Defrag: AreaBlocks}

// SpareOf is how many free blocks the file may have per block in use, so that a stream need not start a fragmented
// area. With two, a volume that was overwritten at random can be rewritten sequentially in large runs.
var SpareOf = [streams]int64{Small: 1, Large: 2, Defrag: 4}

// areaEndLocked returns the first block after the area of b.
func (a *Allocator) areaEndLocked(b extent.Addr) extent.Addr {
	return min((b/AreaBlocks+1)*AreaBlocks, a.mu.blocks)
}

// restLocked returns the next free block of the area that s is filling, if there is one.
func (a *Allocator) restLocked(s Stream) (extent.Addr, bool) {
	next := a.mu.next[s]
	if next >= a.mu.blocks || next%AreaBlocks == 0 {
		return 0, false
	}
	return a.nextFreeLocked(next, a.areaEndLocked(next))
}

// nextInAreaLocked returns the next free block of the area that s is filling, or of another area if that one is full.
// There must be a free block.
func (a *Allocator) nextInAreaLocked(s Stream) extent.Addr {
	if b, ok := a.restLocked(s); ok {
		return b
	}
	start := extent.Addr(a.emptiestLocked(a.mu.next[s])) * AreaBlocks
	b, _ := a.nextFreeLocked(start, a.areaEndLocked(start))
	return b
}

// fragmentedLocked reports whether the next block of s would start a fragmented area.
func (a *Allocator) fragmentedLocked(s Stream) bool {
	if _, ok := a.restLocked(s); ok && s != Defrag {
		return false
	}
	return a.mu.areas[a.emptiestLocked(a.mu.next[s])] < fragmentedBelow[s]
}

// TakeContiguous allocates n contiguous blocks, at most one area, from the current Defrag area or an empty one. It
// returns false if there are none.
func (a *Allocator) TakeContiguous(n uint32) (extent.Run, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.allocated+uint64(n) > a.limit || a.mu.freeBlocks < uint64(n) {
		return extent.Run{}, false
	}
	b, ok := a.restLocked(Defrag)
	if !ok || a.runLenLocked(b, min(n, uint32(a.areaEndLocked(b)-b))) < n {
		area := a.emptiestLocked(a.mu.next[Defrag])
		b = extent.Addr(area) * AreaBlocks
		if a.mu.areas[area] < AreaBlocks || n > AreaBlocks {
			return extent.Run{}, false
		}
	}
	a.clearLocked(b, uint64(n))
	a.mu.freeBlocks -= uint64(n)
	a.mu.allocated += uint64(n)
	a.mu.next[Defrag] = b + extent.Addr(n)
	return extent.Run{Start: b, N: n}, true
}

// Fragmented reports whether the next block of s would start a fragmented area.
func (a *Allocator) Fragmented(s Stream) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.freeBlocks == 0 || a.fragmentedLocked(s)
}

// emptiestLocked returns the area with the most free blocks among those that follow block from, preferring the
// nearest. There must be a free block.
func (a *Allocator) emptiestLocked(from extent.Addr) int {
	n := len(a.mu.areas)
	at := int((from + AreaBlocks - 1) / AreaBlocks)
	var best int
	var most uint16
	for i := range n {
		if i >= areasExamined && most > 0 {
			break
		}
		if at >= n {
			at = 0
		}
		if free := a.mu.areas[at]; free > most {
			best, most = at, free
			if free == AreaBlocks {
				break
			}
		}
		at++
	}
	return best
}

// Begin makes s start the search for its next area at b.
func (a *Allocator) Begin(s Stream, b extent.Addr) {
	a.mu.Lock()
	a.mu.next[s] = (b + AreaBlocks - 1) / AreaBlocks * AreaBlocks
	a.mu.Unlock()
}

// TakeSurplus takes the last run of empty areas before b, up to most blocks, and marks it as pending. It returns false
// if there is no empty area.
func (a *Allocator) TakeSurplus(b extent.Addr, most uint64) (extent.Run, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	to := min(int(b/AreaBlocks), len(a.mu.areas))
	for to > 0 && a.mu.areas[to-1] < AreaBlocks {
		to--
	}
	from := to
	for from > 0 && a.mu.areas[from-1] == AreaBlocks && uint64(to-from+1)*AreaBlocks <= most {
		from--
	}
	r := extent.Run{Start: extent.Addr(from) * AreaBlocks, N: uint32(to-from) * AreaBlocks}
	if r.N == 0 {
		return r, false
	}
	a.clearLocked(r.Start, uint64(r.N))
	a.mu.freeBlocks -= uint64(r.N)
	a.mu.allocated += uint64(r.N)
	a.mu.pending += uint64(r.N)
	return r, true
}

// Check recounts the free blocks of each area and returns an error if a count is wrong. It is for tests.
func Check(a *Allocator) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, got := range a.mu.areas {
		var want uint16
		for b := extent.Addr(i) * AreaBlocks; b < a.areaEndLocked(extent.Addr(i)*AreaBlocks); b++ {
			if bit(a.mu.free, b) {
				want++
			}
		}
		if got != want {
			return fmt.Errorf("area %d has %d free blocks, not %d", i, want, got)
		}
	}
	return nil
}
