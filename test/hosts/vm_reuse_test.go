//go:build e2e

package hosts

import (
	"strings"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// TestVMReusedLUN gives a LUN another volume while Linux still has the old disk. No write for that disk reaches the new
// volume: not after a scan, a handover, a reconnect, or the restart of a gateway. After a new login, the host has the volume.
func TestVMReusedLUN(t *testing.T) {
	const host = "iqn.2026-11.dev.ashlar.test:vm"
	cl := e2e.StartCluster(t, cluster.Options{Gateways: 2})
	for _, name := range []string{"old", "new", "signal-1", "signal-2"} {
		e2e.Admin(t, cl, "volume", "create", name, "--size", "16MiB")
	}
	e2e.Admin(t, cl, "target", "create", "pool", "--host", host, "--no-chap")
	e2e.Admin(t, cl, "target", "map", "pool", "old")
	script := e2e.Admin(t, cl, "target", "script", "pool", "--system", "linux")

	// The guest asks for each step. A further LUN tells it that the step is done.
	step := func(line string) {
		switch strings.TrimSpace(line) {
		case "step: reuse":
			e2e.Admin(t, cl, "target", "unmap", "--yes", "pool", "old")
			e2e.Admin(t, cl, "target", "map", "pool", "new", "--lun", "0", "--force")
			g, err := cl.Gateway(t.Context(), "gateway-1")
			e2e.Must(t, err)
			_, err = g.HandOver(t.Context())
			e2e.Must(t, err)
			e2e.Admin(t, cl, "target", "map", "pool", "signal-1", "--lun", "1")
		case "step: disconnect":
			e2e.Admin(t, cl, "target", "deny", "--yes", "pool", "--host", host)
			e2e.Admin(t, cl, "target", "allow", "pool", "--host", host, "--no-chap")
			e2e.Admin(t, cl, "target", "map", "pool", "signal-2", "--lun", "2")
		case "step: restart":
			pid, err := cl.PID("gateway-1")
			e2e.Must(t, err)
			e2e.Must(t, cl.Signal("gateway-1", syscall.SIGTERM))
			testenv.Eventually(t, "the gateway exits", func() bool { return !cluster.Running(pid) })
			e2e.Must(t, cl.StartRole(t.Context(), "gateway-1"))
		}
	}
	e2e.BootVM(t, 2*e2e.VMMax, nil, step, "reuse.sh", script)
}
