package dev

import (
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
)

func TestChoosePreferredPort(t *testing.T) {
	free := freeport.Address(t)
	occupied := freeport.Address(t)
	listen(t, occupied)
	ports := plannedPorts{}
	if got := ports.choose(free); got != free {
		t.Errorf("got %s, although %s is free", got, free)
	}
	got := ports.choose(occupied)
	if got == occupied {
		t.Errorf("got %s, on which another program listens", got)
	}
}

// TestChooseNoPortTwice asks for so many ports that the kernel is almost certain to offer one twice.
func TestChooseNoPortTwice(t *testing.T) {
	preferred := freeport.Address(t)
	ports := plannedPorts{}
	seen := map[string]bool{}
	for range 500 {
		address := ports.choose(preferred)
		if seen[address] {
			t.Fatalf("%s was chosen again after %d ports", address, len(seen))
		}
		seen[address] = true
	}
}
