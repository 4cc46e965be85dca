package portal

import (
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
)

// TestReusedLUNAcrossHandover: a successor hides a LUN from the same initiator ports, whether the LUN gets its new
// volume before or after the handover.
func TestReusedLUNAcrossHandover(t *testing.T) {
	const notSupported = 0x2500
	for name, early := range map[string]bool{"before": true, "after": false} {
		t.Run(name, func(t *testing.T) {
			g := newGateway(t, func(g *gateway) { g.cfg.AnnounceLUNs = false })
			apply := func(luns ...target.LUN) {
				g.exports.Targets[0].LUNs = luns
				err := g.p.registry.Apply(g.exports)
				if err != nil {
					t.Fatal(err)
				}
			}
			reconnect := func(isid byte) *initiator {
				i := dial(t, g.p)
				err := i.login(testInitiator, isid)
				if err != nil {
					t.Fatal(err)
				}
				return i
			}
			old := g.exports.Volumes[testVolume]
			other := old
			other.Identity.NAA[15]++
			g.exports.Volumes = map[uint64]lu.Config{testVolume: old, testVolume + 1: other}

			connected := g.session(1)
			_ = g.session(2).nc.Close()
			eventually(t, "the session ends", func() bool { return len(g.p.registry.Sessions()) == 1 })

			apply()
			if early {
				apply(target.LUN{Volume: testVolume + 1})
			}
			g.handOver((*gateway).exec)
			g.handOver((*gateway).exec)
			apply(target.LUN{Volume: testVolume + 1})

			for isid, i := range []*initiator{connected, reconnect(2)} {
				if got := i.attention(); got != notSupported {
					t.Errorf("ISID %d got %04x", isid+1, got)
				}
			}
			connected.logout()
			g.session(1)
		})
	}
}
