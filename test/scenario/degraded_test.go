package scenario

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// TestBadLinkAfterDeadMachine: I/O continues over a bad link between the two machines that are left. The host has lost
// its other path with the dead machine, and may be sent away from its last one once, for 20 s.
func TestBadLinkAfterDeadMachine(t *testing.T) {
	for _, fault := range []simnet.Fault{simnet.Flap, simnet.Slow} {
		t.Run(string(fault), func(t *testing.T) {
			long(t)
			watch(t, func(t *testing.T, w *watched) {
				h := w.newPassiveHost(2)
				w.Gateways[1].Kill() // the host has no timeouts, so it needs a reset
				w.Machines[1].PowerOff()
				time.Sleep(20 * time.Second)
				w.Machines[0].ImpairLink(w.Machines[2], fault)
				h.pausesAtMost(time.Minute, 35*time.Second)
				h.hasLost(2) // to the dead machine, and that once
			})
		})
	}
}

// TestAllPathsLossy: a host that loses many packets on all its paths is left the last one.
func TestAllPathsLossy(t *testing.T) {
	long(t)
	watch(t, func(t *testing.T, w *watched) {
		h := w.newPassiveHost(2)
		for _, g := range w.Gateways {
			g.ImpairHosts(simnet.Loss)
		}
		h.pausesAtMost(time.Minute, time.Minute)
	})
}
