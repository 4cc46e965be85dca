package allocator

import (
	"testing"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

func checkAreas(t *testing.T, a *Allocator) {
	t.Helper()
	if err := Check(a); err != nil {
		t.Fatal(err)
	}
}

// TestAreasCrowded: what would begin a crowded area takes nothing until it settles for that.
func TestAreasCrowded(t *testing.T) {
	a := &Allocator{limit: ^uint64(0)}
	a.Extend(8 * AreaBlocks)
	for b := extent.Addr(0); b < 8*AreaBlocks; b++ {
		if b%AreaBlocks >= extent.Addr(fragmentedBelow[Small])-1 {
			a.Reserve(b, 1)
		}
	}
	if runs, res := a.Take(1, false, nil); res != Fragmented || len(runs) > 0 {
		t.Fatalf("%v %v", runs, res)
	}
	if !a.Fragmented(Small) {
		t.Fatal("not crowded")
	}
	runs, res := a.Take(1, true, nil)
	if res != Done || len(runs) != 1 {
		t.Fatalf("%v %v", runs, res)
	}
	if runs, res = a.Take(1, false, nil); res != Done || len(runs) != 1 { // the area has begun
		t.Fatalf("%v %v", runs, res)
	}
	checkAreas(t, a)
	a.Release([]extent.Run{{Start: 5*AreaBlocks + extent.Addr(fragmentedBelow[Small]), N: 20}}, false)
	for range fragmentedBelow[Small] {
		runs, _ = a.Take(1, true, nil)
	}
	if runs[0].Start/AreaBlocks != 5 {
		t.Fatalf("the roomiest area is 5: %v", runs)
	}
	checkAreas(t, a)
}

// TestAreasFarAway: free blocks are found beyond the areas that are examined for the roomiest.
func TestAreasFarAway(t *testing.T) {
	const n = (areasExamined + 10) * AreaBlocks
	a := &Allocator{limit: ^uint64(0)}
	a.Extend(n)
	a.Reserve(0, n-3)
	runs, res := a.Take(3, true, nil)
	if res != Done || len(runs) != 1 || runs[0].Start != n-3 {
		t.Fatalf("%v %v", runs, res)
	}
}
