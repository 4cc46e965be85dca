package allocator

import "github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"

// This file allocates blocks for defragmentation. Each call takes all blocks or none.

// allowsLocked reports whether the limit allows n more blocks.
func (a *Allocator) allowsLocked(n uint32) bool { return a.mu.allocated+uint64(n) <= a.limit }

// IsFree reports whether all blocks of r are free. r may lie outside the file.
func (a *Allocator) IsFree(r extent.Run) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.runLenLocked(r.Start, r.N) == r.N
}

// TakeAt allocates the blocks of r, if they are free.
func (a *Allocator) TakeAt(r extent.Run) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.allowsLocked(r.N) || a.runLenLocked(r.Start, r.N) != r.N {
		return false
	}
	a.takeLocked(r.Start, r.N)
	return true
}

// TakeContiguous allocates n blocks, at most an area, in one run or two, and appends them to runs. It fills empty areas
// without leaving gaps.
func (a *Allocator) TakeContiguous(n uint32, runs []extent.Run) ([]extent.Run, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := Moved
	if n == AreaBlocks {
		s = Whole
	}
	next := a.mu.next[s]
	rest := uint32(areaAfter(next)*AreaBlocks - next)
	if a.runLenLocked(next, rest) < rest {
		rest = 0
	}
	area, ok := a.emptyAreaLocked(s)
	if !a.allowsLocked(n) || rest < n && !ok {
		return runs, false
	}

	if rest > 0 {
		runs = a.takeNextLocked(s, next, min(n, rest), runs)
	}
	if n > rest {
		runs = a.takeNextLocked(s, area, n-rest, runs)
	}
	return runs, true
}

// TakeGaps allocates n blocks in the gaps of the emptiest areas, and appends them to runs. It takes no empty area.
func (a *Allocator) TakeGaps(n uint32, runs []extent.Run) ([]extent.Run, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.allowsLocked(n) || a.mu.areas.gaps < uint64(n) {
		return runs, false
	}
	return a.splitLocked(Moved, n, AreaBlocks-1, runs), true
}

// FreeAround returns the number of free blocks in the area of b, or 0 if a stream is filling that area.
func (a *Allocator) FreeAround(b extent.Addr) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	if b >= a.mu.blocks || a.fillingLocked(b/AreaBlocks) {
		return 0
	}
	return int(a.mu.areas.free[b/AreaBlocks])
}
