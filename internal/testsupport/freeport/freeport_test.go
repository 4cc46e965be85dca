package freeport

import (
	"net"
	"testing"
)

// TestFind: ports are given once, those with a listener never.
func TestFind(t *testing.T) {
	taken := low + (start+int(looked.Load())+1)%(high-low)
	l, err := net.Listen("tcp", address(taken))
	if err != nil {
		t.Skip(err)
	}
	defer l.Close() //nolint:errcheck // a test
	seen := map[int]bool{taken: true}
	for n := 1; n <= 5; n++ {
		first, err := Find(n)
		if err != nil {
			t.Fatal(err)
		}
		for p := first; p < first+n; p++ {
			if seen[p] || p < low || p >= high {
				t.Errorf("port %d of %d from %d: taken, or out of bounds", p, n, first)
			}
			seen[p] = true
		}
	}
}

// TestFindSkipsClaimedPorts: a block that another process has claimed is skipped, although nothing listens on its ports.
func TestFindSkipsClaimedPorts(t *testing.T) {
	taken := (low + (start+int(looked.Load())+2*blockLen)%(high-low)) / blockLen
	l, err := net.Listen("unix", claimName(taken))
	if err != nil {
		t.Skip(err)
	}
	defer l.Close() //nolint:errcheck // a test
	for range 4 * blockLen {
		if p, err := Find(1); err != nil || p/blockLen == taken {
			t.Fatalf("port %d, with block %d claimed: %v", p, taken, err)
		}
	}
}
