package allocator

import "testing"

func checkAreas(t *testing.T, a *Allocator) {
	t.Helper()
	if err := Check(a); err != nil {
		t.Fatal(err)
	}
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
