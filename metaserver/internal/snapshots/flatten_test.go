package snapshots

import (
	"testing"
)

// TestWindowsRefuseOverlap: a short range inside a long one must not shorten the data that a flatten copies.
func TestWindowsRefuseOverlap(t *testing.T) {
	long := Range{Length: 512 << 10}
	inside := Range{Offset: 64 << 10, Length: 4096}
	if got, err := windows([]Range{long, inside}, 0); err == nil {
		t.Errorf("windows %v", got)
	}
}
