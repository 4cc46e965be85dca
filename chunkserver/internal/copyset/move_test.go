package copyset

import "testing"

// TestMovesBesideEarlierReleases: those can read the state again when the last temporary version is gone.
func TestMovesBesideEarlierReleases(t *testing.T) {
	x := &machine{New(founding(), 1, 1), newMem()}
	x.line(t, "pause seq=5")
	during := x.s.Marshal()[0]
	x.line(t, "drop seq=5 only")
	if after := x.s.Marshal()[0]; during != blobMoves || after != blobCuts {
		t.Errorf("versions %d and %d", during, after)
	}
}
