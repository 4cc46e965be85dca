package scenario

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// Operation codes of RESERVE(6) and RELEASE(6).
const reserve6, release6 = 0x16, 0x17

func (n clusterNode) sendLegacy(opcode byte) {
	n.t.Helper()
	must(n.t, again(n.t, func(context.Context) error {
		_, err := command(n.t, n.Session, 0, opcode)
		return err
	}))
}

// awaitAccess requires that a host's conflicts end within 10 s.
func (n clusterNode) awaitAccess() {
	n.t.Helper()
	began := time.Now()
	err := n.write()
	for conflicts(err) && time.Since(began) < 10*time.Second {
		time.Sleep(100 * time.Millisecond)
		err = n.write()
	}
	must(n.t, err)
	n.t.Logf("the reservation ended after %v", time.Since(began))
}

func wasReset(err error) bool { return refusedWith(err, 0x06, 0x29, 0x03) }

// TestReserveEndsWithGateway: a RESERVE survives a change of the metaserver, but not its gateway. The holder's other path
// reports the loss before it executes a command.
func TestReserveEndsWithGateway(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := reservationRack(t)
		holder := r.node("holder", 0)
		otherPath := r.node("holder", 1)
		rival := r.node("rival", 1)
		holder.sendLegacy(reserve6)
		for _, m := range r.Metaservers {
			m.Kill()
		}
		time.Sleep(20 * time.Second)
		for _, m := range r.Metaservers {
			m.Start()
		}
		time.Sleep(30 * time.Second)
		if err := rival.write(); !conflicts(err) {
			t.Fatalf("write of another host while the gateway runs: %v", err)
		}

		r.Gateways[0].Kill()
		rival.awaitAccess()
		if err := otherPath.Write(t.Context(), 0, 512, make([]byte, 512)); !wasReset(err) {
			t.Errorf("write of the former holder on its other path: %v", err)
		}
		rival.sendLegacy(reserve6)
	})
}

// TestReserveSurvivesShortOutages: neither an outage of the gateway's port nor a pause of 3 s ends a RESERVE, whenever they
// begin between two heartbeats.
func TestReserveSurvivesShortOutages(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := reservationRack(t)
		far := 0
		if r.Gateways[far].Machine == r.Active().Machine {
			far++
		}
		holder := r.node("holder", far)
		rival := r.node("rival", 1-far)
		holder.sendLegacy(reserve6)
		for range 10 {
			testcluster.Outage(3*time.Second, r.Gateways[far].Machine.Port())
			time.Sleep(6 * time.Second)
			testcluster.Pause(3*time.Second, r.Gateways[far].Node)
			time.Sleep(3100 * time.Millisecond)
			if err := rival.write(); !conflicts(err) {
				t.Fatalf("write of another host: %v", err)
			}
			must(t, holder.write())
		}
	})
}

// TestOutdatedGatewaySendsHostsAway: a gateway has lost only its link to the metaservers, and misses the reset that ends
// the RESERVE of its host. It cannot serve the volume any more, but the host's other path can.
func TestOutdatedGatewaySendsHostsAway(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r := reservationRack(t)
		holder := r.node("holder", 0)
		otherPath := r.node("holder", 1)
		holder.sendLegacy(reserve6)
		must(t, holder.write())
		time.Sleep(5 * time.Second) // for the gateway to learn of the other path
		r.cutFromMetaservers(0)
		time.Sleep(10 * time.Second)

		go holder.write()
		began := time.Now()
		select {
		case <-holder.Done():
		case <-time.After(10 * time.Second): // a failover takes 5 s more
			t.Fatal("the host is still waiting at the outdated gateway")
		}
		must(t, otherPath.write())
		t.Logf("the write took %v", time.Since(began))
	})
}

// TestReserveAtSilentGateway: the gateway only seems dead, and its holder keeps writing. Nothing that the holder sent before
// it learned of the loss takes effect, even though the volume is no longer reserved when the gateway returns.
func TestReserveAtSilentGateway(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := reservationRack(t)
		holder := r.node("holder", 0)
		rival := r.node("rival", 1)
		holder.sendLegacy(reserve6)
		must(t, holder.write())
		time.Sleep(5 * time.Second) // for the gateway to learn that the holder has no other path
		r.cutFromMetaservers(0)
		rival.awaitAccess()
		rival.sendLegacy(reserve6)
		if _, err := command(t, holder.Session, 0, reserve6); err == nil {
			t.Fatal("both hosts hold the reservation")
		}

		stale := make(chan error, 1)
		go func() { stale <- holder.Write(t.Context(), 0, 512, []byte(strings.Repeat("x", 512))) }()
		time.Sleep(3 * time.Second)
		rival.sendLegacy(release6)
		r.Heal()
		if err := <-stale; !wasReset(err) {
			t.Errorf("write of the former holder: %v", err)
		}
		read := make([]byte, 512)
		must(t, again(t, func(ctx context.Context) error { return rival.Read(ctx, 0, 512, read) }))
		if read[0] != 0 {
			t.Error("the former holder has overwritten the other host's block")
		}
		holder.sendLegacy(reserve6)
	})
}
