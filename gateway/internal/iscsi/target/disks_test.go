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

// TestEndingOfUnusedPort: the loss of a session that has used no disk is reported only if it replaces a logout.
func TestEndingOfUnusedPort(t *testing.T) {
	table := &diskTable{ports: map[nexusKey]*portDisks{}}
	key := func(group uint16) nexusKey { return nexusKey{initiator: "host", target: "target", group: group} }
	table.release(table.acquire(key(1)))
	if len(table.endings.last) != 0 {
		t.Errorf("endings: %v", table.endings.last)
	}

	standby, active := table.acquire(key(1)), table.acquire(key(2))
	table.forget(active)
	table.release(active)
	table.release(standby)
	if e, ok := table.endings.last[Login{Target: "target", Initiator: "host"}]; !ok || e.LoggedOut {
		t.Errorf("endings: %v", table.endings.last)
	}
}
