//go:build e2e

package e2e

import (
	"net"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/cmd/ashlar/initiator/wire"
	"github.com/ashlar-storage/ashlar/scripts/e2e/cluster"
)

// TestRollbackNeedsSessionReports: an alias in Latin-1 does not hide a host from the check of a rollback, and a dead gateway
// blocks the rollback until it is removed.
func TestRollbackNeedsSessionReports(t *testing.T) {
	long(t)
	const name = "iqn.2026-11.dev.ashlar.test:latin"
	cl := startCluster(t, cluster.Options{Gateways: 2})
	u := createUnit(t, cl, "16MiB")
	admin(t, cl, "volume", "snapshot", "create", u.volume+"@old")
	rollback := []string{"volume", "rollback", u.volume, "--to", "old"}
	refusal := func() string {
		t.Helper()
		_, err := cl.Admin(t.Context(), rollback...)
		if err == nil {
			t.Fatal("the rollback was not refused")
		}
		return err.Error()
	}
	h, err := wire.Open(t.Context(), cl.Portals[1], wire.Login{Initiator: name, Target: u.target, Keys: wire.WithKeys("InitiatorAlias=B\xfcro-PC")})
	must(t, err)
	defer h.Close()
	says(t, refusal(), "hosts are logged in", name)

	must(t, cl.Kill("gateway-2"))
	awaitProblem(t, cl, time.Minute, "Gateway gateway-2 (")
	says(t, refusal(), "(ashlar gateway remove gateway-2)")
	admin(t, cl, "gateway", "remove", "gateway-2")
	admin(t, cl, rollback...)
}

// TestTwoHostsWithOneName: the status names the initiator and both addresses when two hosts keep replacing each other's session.
func TestTwoHostsWithOneName(t *testing.T) {
	long(t)
	const name = "iqn.2026-11.dev.ashlar.test:clone"
	cl := startCluster(t, cluster.Options{})
	for i := range byte(4) {
		c, err := wire.DialFrom(t.Context(), net.IPv4(127, 0, 0, 2+i%2), cl.Portals[0])
		must(t, err)
		t.Cleanup(c.Close)
		must(t, wire.NewHost(c, 1).Login(wire.Login{Initiator: name, Target: cl.Target, ISID: [6]byte{0, 2, 0x3d, 1}}))
	}
	awaitProblem(t, cl, time.Minute, "127.0.0.2 and 127.0.0.3 both log in as "+name)
}
