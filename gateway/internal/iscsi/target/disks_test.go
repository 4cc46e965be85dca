package target

import "testing"

// TestDiskTableIsBounded: the port that has been without a session the longest is evicted, and never one with a session.
func TestDiskTableIsBounded(t *testing.T) {
	table := &diskTable{ports: map[nexusKey]*portDisks{}}
	key := func(n int) nexusKey { return nexusKey{group: uint16(n)} }
	table.acquire(key(0))
	table.release(table.acquire(key(0))) // a session that was replaced
	for n := 1; n <= lostPortsMax+1; n++ {
		table.release(table.acquire(key(n)))
	}

	for n, want := range []bool{true, false, true} {
		if got := table.ports[key(n)] != nil; got != want {
			t.Errorf("port %d is remembered: %v", n, got)
		}
	}
	if len(table.ports) != lostPortsMax+1 {
		t.Errorf("%d ports", len(table.ports))
	}
}
