package clones

import (
	"testing"

	"github.com/ashlar-storage/ashlar/metaserver/internal/versions"
)

// TestWindowsRefuseOverlap: a short range inside a long one must not shorten the data that a flatten copies.
func TestWindowsRefuseOverlap(t *testing.T) {
	long, inside := versions.Range{Length: 512 << 10}, versions.Range{Offset: 64 << 10, Length: 4096}
	if got, err := windows([]versions.Range{long, inside}, 0); err == nil {
		t.Errorf("windows %v", got)
	}
}
