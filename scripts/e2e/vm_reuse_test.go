//go:build e2e

package e2e

import (
	"strings"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/scripts/e2e/cluster"
)

// TestVMReusedLUN gives a LUN another volume while Linux still has the old disk. No write for that disk reaches the new
// volume: not after a scan, a handover, a reconnect, or the restart of a gateway. After a new login, the host has the volume.
func TestVMReusedLUN(t *testing.T) {
	long(t)
	const host = "iqn.2026-11.dev.ashlar.test:vm"
	cl := startCluster(t, cluster.Options{Gateways: 2})
	for _, name := range []string{"old", "new", "signal-1", "signal-2"} {
		admin(t, cl, "volume", "create", name, "--size", "16MiB")
	}
	admin(t, cl, "target", "create", "pool", "--host", host, "--no-chap")
	admin(t, cl, "target", "map", "pool", "old")
	script := admin(t, cl, "target", "script", "pool", "--system", "linux")

	// The guest asks for each step. A further LUN tells it that the step is done.
	step := func(line string) {
		switch strings.TrimSpace(line) {
		case "step: reuse":
			admin(t, cl, "target", "unmap", "pool", "old")
			admin(t, cl, "target", "map", "pool", "new", "--lun", "0")
			g, err := cl.Gateway(t.Context(), "gateway-1")
			must(t, err)
			_, err = g.HandOver(t.Context())
			must(t, err)
			admin(t, cl, "target", "map", "pool", "signal-1", "--lun", "1")
		case "step: disconnect":
			admin(t, cl, "target", "deny", "pool", "--host", host)
			admin(t, cl, "target", "allow", "pool", "--host", host, "--no-chap")
			admin(t, cl, "target", "map", "pool", "signal-2", "--lun", "2")
		case "step: restart":
			pid, err := cl.PID("gateway-1")
			must(t, err)
			must(t, cl.Signal("gateway-1", syscall.SIGTERM))
			testenv.Eventually(t, "the gateway exits", func() bool { return !cluster.Running(pid) })
			must(t, cl.StartRole(t.Context(), "gateway-1"))
		}
	}
	bootFor(t, 2*vmMax, nil, step, "reuse.sh", script)
}
