// Package allocator tracks the free blocks of the data file in memory. It does no I/O: package disk supplies the length
// of the file and allocates disk space for the holes.
//
//	     ┌──────── Release ◄──────── Retire ─────────┐
//	     ▼                                           │
//	    free ──Take──► in use ──► (overwritten) ──► pending
//	     ▲                                           │
//	FillHole ◄── TakeHole ── hole ◄── ReleaseHole ───┘
//
// streams.go chooses the blocks for writes, and moved.go those for defragmentation. fragments.go turns short free runs
// into holes, and logged.go tracks the blocks that the raft log also holds.
package allocator

import (
	"math/bits"
	"slices"
	"sync"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

const wordBlocks = 64

// Allocator tracks which blocks of the data file may be written. It is rebuilt from the index when the store is
// opened. A block is in one of four states: free (its bit is set), hole (free, but without disk space), in use, or
// pending (freed but not yet reusable). Invariant: blocks in the file = free + holes + allocated, where allocated
// includes pending.
type Allocator struct {
	mu struct {
		sync.Mutex
		free  []uint64
		areas areas
		// logged and orphans have the same length as free; see logged.go.
		logged  []uint64
		orphans marks
		// blocks is the size of the data file, in blocks.
		blocks extent.Addr
		// freeBlocks is the number of bits set, allocated the number of blocks in use or pending, the header included.
		freeBlocks, allocated uint64
		pending               uint64
		growth                uint64 // see SetGrowth
		// settled means that free blocks may have been allocated or turned into holes, so it is too late for Hold.
		settled bool
		// next is the position of each stream in the area that it is filling.
		next [streams]extent.Addr
		// nextHalf is the area at which the search for a gap continues, and nextFragments the block for TakeFragments.
		nextHalf, nextFragments extent.Addr
		// holes are free runs without disk space, and holeBlocks is their total size.
		holes      []extent.Run
		holeBlocks uint64
	}
	// limit is the number of blocks that may be allocated: the capacity minus the reserve. Guarded by mu.
	limit uint64
}

// Counts holds the allocator's counters, in blocks. File is the sum of Free, Holes, Used and Pending.
type Counts struct {
	// Free blocks have disk space; Holes do not. Used includes the header. Pending blocks are freed but not yet
	// reusable. Logged counts the pending blocks that only the raft log holds.
	Free, Holes, Used, Pending, Logged int64
	// File is the length of the file.
	File int64
	// Limit is how many blocks may be allocated.
	Limit uint64
	// Empty counts the free blocks in empty areas, and Gaps those in the other areas that have at least SomeFree.
	Empty, Gaps int64
}

// Settle ends the phase in which Hold may be called.
func (a *Allocator) Settle() {
	a.mu.Lock()
	a.mu.settled = true
	a.mu.Unlock()
}

// SetLimit bounds the blocks that may be allocated.
func (a *Allocator) SetLimit(n uint64) {
	a.mu.Lock()
	a.limit = n
	a.mu.Unlock()
}

// Extend sets the file's size to n blocks. The added blocks are free.
func (a *Allocator) Extend(n extent.Addr) {
	a.mu.Lock()
	defer a.mu.Unlock()
	old := a.mu.blocks
	if n <= old {
		return
	}
	a.growBitmapLocked(n)
	a.setLocked(old, uint64(n-old))
	a.mu.freeBlocks += uint64(n - old)
}

// growBitmapLocked extends the bitmaps to n blocks, without marking the new ones free.
func (a *Allocator) growBitmapLocked(n extent.Addr) {
	words := int((n + wordBlocks - 1) / wordBlocks)
	for len(a.mu.free) < words {
		a.mu.free = append(a.mu.free, make([]uint64, max(words-len(a.mu.free), len(a.mu.free)/8))...)
	}
	for _, m := range []*[]uint64{&a.mu.logged, &a.mu.orphans.bits} {
		*m = append(*m, make([]uint64, len(a.mu.free)-len(*m))...)
	}
	a.mu.areas.grow(int(areaAfter(n)))
	a.mu.blocks = n
}

// setLocked marks n blocks at b as free in the bitmap. None of them may be free already.
func (a *Allocator) setLocked(b extent.Addr, n uint64) { a.flipLocked(b, n, true) }

// clearLocked marks n blocks at b as not free in the bitmap. All of them must be free.
func (a *Allocator) clearLocked(b extent.Addr, n uint64) { a.flipLocked(b, n, false) }

func (a *Allocator) flipLocked(b extent.Addr, n uint64, free bool) {
	for n > 0 {
		k := min(n, wordBlocks-uint64(b%wordBlocks))
		mask := (^uint64(0) >> (wordBlocks - k)) << (b % wordBlocks)
		w := &a.mu.free[b/wordBlocks]
		if free && *w&mask != 0 || !free && *w&mask != mask {
			panic("blockstore: a block was freed or allocated twice")
		}
		*w ^= mask
		if free {
			a.mu.areas.add(b/AreaBlocks, int(k))
		} else {
			a.mu.areas.add(b/AreaBlocks, -int(k))
		}
		b += extent.Addr(k)
		n -= k
	}
}

// Reserve marks n blocks at b as in use, while the store is being opened. It returns false if one of them is not free.
func (a *Allocator) Reserve(b extent.Addr, n uint32) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if b+extent.Addr(n) > a.mu.blocks || b+extent.Addr(n) < b {
		return false
	}
	for i := range extent.Addr(n) {
		if a.mu.free[(b+i)/wordBlocks]&(1<<((b+i)%wordBlocks)) == 0 {
			return false
		}
	}
	a.takeLocked(b, n)
	return true
}

// takeLocked allocates n free blocks at b.
func (a *Allocator) takeLocked(b extent.Addr, n uint32) {
	a.clearLocked(b, uint64(n))
	a.mu.freeBlocks -= uint64(n)
	a.mu.allocated += uint64(n)
}

// nextFreeLocked returns the first free block in [from, end).
func (a *Allocator) nextFreeLocked(from, end extent.Addr) (extent.Addr, bool) {
	for from < end {
		if from%AreaBlocks == 0 && a.mu.areas.free[from/AreaBlocks] == 0 {
			from += AreaBlocks
			continue
		}
		w := a.mu.free[from/wordBlocks] >> (from % wordBlocks)
		if w != 0 {
			b := from + extent.Addr(bits.TrailingZeros64(w))
			return b, b < end
		}
		from = (from/wordBlocks + 1) * wordBlocks
	}
	return 0, false
}

// runLenLocked returns the length of the free run at b, up to most.
func (a *Allocator) runLenLocked(b extent.Addr, most uint32) uint32 {
	var n uint32
	for n < most && b < a.mu.blocks {
		room := wordBlocks - uint32(b%wordBlocks)
		k := uint32(bits.TrailingZeros64(^(a.mu.free[b/wordBlocks] >> (b % wordBlocks))))
		k = min(k, room)
		n += k
		b += extent.Addr(k)
		if k < room {
			break
		}
	}
	return min(n, most)
}

// Release frees allocated blocks. pending means that Retire has counted them.
func (a *Allocator) Release(runs []extent.Run, pending bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, r := range runs {
		a.setLocked(r.Start, uint64(r.N))
		a.mu.freeBlocks += uint64(r.N)
		a.uncountLocked(uint64(r.N), pending)
	}
}

// ReleaseHole frees an allocated run whose disk space was deallocated.
func (a *Allocator) ReleaseHole(r extent.Run) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.holes = append(a.mu.holes, r)
	a.mu.holeBlocks += uint64(r.N)
	a.uncountLocked(uint64(r.N), true)
}

func (a *Allocator) uncountLocked(n uint64, pending bool) {
	a.mu.allocated -= n
	if pending {
		a.mu.pending -= n
	}
}

// Retire moves n blocks from in use to pending.
func (a *Allocator) Retire(n uint64) {
	a.mu.Lock()
	a.mu.pending += n
	a.mu.Unlock()
}

// TakeHole removes a hole of at most n blocks. The caller must pass it to FillHole or PutHole.
func (a *Allocator) TakeHole(n uint32) (extent.Run, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	k := len(a.mu.holes) - 1
	if k < 0 {
		return extent.Run{}, false
	}
	r := a.mu.holes[k]
	if r.N > n {
		a.mu.holes[k] = extent.Run{Start: r.Start + extent.Addr(n), N: r.N - n}
		r.N = n
	} else {
		a.mu.holes = a.mu.holes[:k]
	}
	return r, true
}

// FillHole marks a hole from TakeHole as free, now that it has disk space.
func (a *Allocator) FillHole(r extent.Run) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.setLocked(r.Start, uint64(r.N))
	a.mu.freeBlocks += uint64(r.N)
	a.mu.holeBlocks -= uint64(r.N)
}

// PutHole returns a hole from TakeHole.
func (a *Allocator) PutHole(r extent.Run) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.holes = append(a.mu.holes, r)
}

// MarkHoles turns all free runs of least blocks or more into holes. When the store is opened, it is unknown which of
// them have disk space.
func (a *Allocator) MarkHoles(least uint32) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for from := extent.Addr(0); ; {
		if least >= 2*wordBlocks {
			from = a.skipShortLocked(from)
		}
		b, ok := a.nextFreeLocked(from, a.mu.blocks)
		if !ok {
			return
		}
		n := a.runLenLocked(b, 1<<31)
		from = b + extent.Addr(n)
		if n < least {
			continue
		}
		a.clearLocked(b, uint64(n))
		a.mu.freeBlocks -= uint64(n)
		a.mu.holes = append(a.mu.holes, extent.Run{Start: b, N: n})
		a.mu.holeBlocks += uint64(n)
	}
}

// skipShortLocked returns the start of the first free run at or after from that includes a whole word, or the end of the
// file. A fragmented file has hundreds of millions of shorter runs.
func (a *Allocator) skipShortLocked(from extent.Addr) extent.Addr {
	w := int((from + wordBlocks - 1) / wordBlocks)
	k := slices.Index(a.mu.free[w:], ^uint64(0))
	if k < 0 {
		return a.mu.blocks
	}
	w += k
	if w == 0 {
		return 0
	}
	return max(from, extent.Addr(w*wordBlocks-bits.LeadingZeros64(^a.mu.free[w-1])))
}

// Holes returns the free runs without disk space.
func (a *Allocator) Holes() []extent.Run {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.mu.holes)
}

// Size returns the size of the data file in blocks.
func (a *Allocator) Size() extent.Addr {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.blocks
}

// Counts returns the number of blocks in each state.
func (a *Allocator) Counts() Counts {
	a.mu.Lock()
	defer a.mu.Unlock()
	return Counts{
		Free: int64(a.mu.freeBlocks), Holes: int64(a.mu.holeBlocks), File: int64(a.mu.blocks),
		Used: int64(a.mu.allocated - a.mu.pending), Pending: int64(a.mu.pending), Logged: int64(a.mu.orphans.n), Limit: a.limit,
		Empty: int64(a.mu.areas.empty.n) * AreaBlocks, Gaps: int64(a.mu.areas.gaps),
	}
}
