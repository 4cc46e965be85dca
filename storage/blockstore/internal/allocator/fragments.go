package allocator

import (
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// TakeFragments takes all free runs of the emptiest area that follows the one taken last, and marks them as pending. It returns
// none if no block is free. The caller must pass each run to ReleaseHole or Release.
func (a *Allocator) TakeFragments() (runs []extent.Run) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.freeBlocks == 0 {
		return nil
	}

	area, _ := a.mu.areas.emptiest(a.mu.nextFragments, AreaBlocks)
	start := area * AreaBlocks
	a.mu.nextFragments = a.areaEndLocked(start)
	runs = a.takeFreeLocked(start, a.mu.nextFragments, nil)
	for _, r := range runs {
		a.mu.allocated += uint64(r.N)
		a.mu.pending += uint64(r.N)
	}
	return runs
}

// takeFreeLocked appends the free runs in [from, end) to runs. They are then no longer free.
func (a *Allocator) takeFreeLocked(from, end extent.Addr, runs []extent.Run) []extent.Run {
	for {
		b, ok := a.nextFreeLocked(from, end)
		if !ok {
			return runs
		}
		n := a.runLenLocked(b, uint32(min(end-b, 1<<31)))
		a.clearLocked(b, uint64(n))
		a.mu.freeBlocks -= uint64(n)
		runs = append(runs, extent.Run{Start: b, N: n})
		from = b + extent.Addr(n)
	}
}

// MarkShortHoles turns the free blocks of the ranges that list reports into holes, when the store is opened. They are filled
// after the longer ones of MarkHoles.
func (a *Allocator) MarkShortHoles(list func(found func(from, end extent.Addr))) {
	var short []extent.Run
	list(func(from, end extent.Addr) {
		a.mu.Lock()
		defer a.mu.Unlock()
		known := len(short)
		short = a.takeFreeLocked(from, min(end, a.mu.blocks), short)
		for _, r := range short[known:] {
			a.mu.holeBlocks += uint64(r.N)
		}
	})

	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.holes = slices.Concat(short, a.mu.holes)
}
