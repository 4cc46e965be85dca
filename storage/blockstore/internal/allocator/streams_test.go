package allocator

import (
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// withFree returns an allocator of so many areas, in which only the runs are free.
func withFree(areas extent.Addr, free ...extent.Run) *Allocator {
	a := &Allocator{limit: ^uint64(0)}
	a.Extend(areas * AreaBlocks)
	a.Reserve(0, uint32(areas*AreaBlocks))
	a.Release(free, false)
	return a
}

// in returns n blocks at an offset in an area.
func in(area, offset extent.Addr, n uint32) extent.Run {
	return extent.Run{Start: area*AreaBlocks + offset, N: n}
}

func mustTake(t *testing.T, a *Allocator, n uint32, force bool, want ...extent.Run) {
	t.Helper()
	if runs, res := a.Take(n, force, nil); res != Done || !slices.Equal(runs, want) {
		t.Fatalf("%d blocks: %v, %v; want %v", n, runs, res, want)
	}
	checkAreas(t, a)
}

// TestTakeFits: a short write skips the gaps that are too short for it, and those of areas that are mostly in use. It is
// split only if it must be.
func TestTakeFits(t *testing.T) {
	a := withFree(4, in(0, 10, 100), in(2, 0, 3), in(2, 10, 9), in(2, 100, 120))
	mustTake(t, a, 8, false, in(2, 10, 8))
	mustTake(t, a, 2, false, in(2, 100, 2))
	if runs, res := a.Take(150, false, nil); res != Fragmented || len(runs) > 0 {
		t.Fatalf("%v %v", runs, res)
	}
	mustTake(t, a, 150, true, in(2, 0, 3), in(2, 18, 1), in(2, 102, 118), in(0, 10, 28))
}

// TestTakeWhole: whole MiBs get empty areas, however far away, and short writes leave the last ones to them.
func TestTakeWhole(t *testing.T) {
	const far = 3 * areasExamined
	a := withFree(far+1, in(1, 0, 200), in(3, 0, 200), in(5, 0, 200), in(7, 0, 200), in(9, 0, 250), in(20, 0, AreaBlocks), in(far, 0, AreaBlocks))
	mustTake(t, a, 16, false, in(9, 0, 16))
	if runs, res := a.Take(3*AreaBlocks, false, nil); res != Fragmented || len(runs) > 0 {
		t.Fatalf("%v %v", runs, res)
	}
	mustTake(t, a, 2*AreaBlocks+20, false, in(20, 0, AreaBlocks), in(far, 0, AreaBlocks), in(9, 16, 20))
}

// TestTakeInOrder: while empty areas are plentiful, short writes follow each other without gaps.
func TestTakeInOrder(t *testing.T) {
	a := withFree(8, in(0, 0, 200), in(2, 0, 6*AreaBlocks))
	for i := range extent.Addr(10) {
		mustTake(t, a, 100, false, in(2, 100*i, 100))
	}
}

// TestTakeMoved: defragmentation takes exactly what it asks for, or nothing, and respects the limit.
func TestTakeMoved(t *testing.T) {
	a := withFree(6, in(0, 10, 4), in(1, 0, 30), in(1, 100, 30), in(3, 0, AreaBlocks), in(5, 0, AreaBlocks))
	if a.TakeAt(in(0, 10, 5)) || a.TakeAt(in(5, 255, 2)) || a.TakeAt(in(9, 0, 1)) || !a.TakeAt(in(0, 10, 4)) {
		t.Error("TakeAt does not take exactly the free blocks")
	}
	if runs, ok := a.TakeGaps(61, nil); ok {
		t.Errorf("more than the gaps have: %v", runs)
	}
	if runs, _ := a.TakeGaps(40, nil); !slices.Equal(runs, []extent.Run{in(1, 0, 30), in(1, 100, 10)}) || a.FreeAround(AreaBlocks) != 0 {
		t.Errorf("gaps: %v", runs)
	}
	if runs, _ := a.TakeContiguous(200, nil); !slices.Equal(runs, []extent.Run{in(3, 0, 200)}) {
		t.Errorf("contiguous: %v", runs)
	}
	if runs, _ := a.TakeContiguous(100, nil); !slices.Equal(runs, []extent.Run{in(3, 200, 56), in(5, 0, 44)}) {
		t.Errorf("contiguous across areas: %v", runs)
	}
	checkAreas(t, a)

	a.SetLimit(uint64(a.Counts().Used))
	_, gaps := a.TakeGaps(1, nil)
	_, contiguous := a.TakeContiguous(1, nil)
	if gaps || contiguous || a.TakeAt(in(5, 100, 1)) {
		t.Error("blocks beyond the limit were taken")
	}
}
