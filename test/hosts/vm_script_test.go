//go:build e2e

package hosts

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// TestVMScript runs the script that "target script" prints for Linux, beside the host's other storage: after mistakes,
// for new and unmapped volumes, for a new secret under load, with a stale address, and after a reboot.
func TestVMScript(t *testing.T) {
	const target = "iqn.2026-11.dev.ashlar.test:group"
	chap := chapOf{"-o'neil x,$(id)", `P@s'w"rd\%$x #1`}
	cl := e2e.StartCluster(t, cluster.Options{Gateways: 2})
	allow := func(secret string) {
		e2e.Admin(t, cl, "target", "allow", target, "--initiator", "iqn.2026-11.dev.ashlar.test:vm", "--chap-user="+chap.user, "--chap-secret-file", secretFile(t, secret))
	}
	e2e.Admin(t, cl, "volume", "create", "first", "--size", "16MiB")
	e2e.Admin(t, cl, "volume", "create", "second", "--size", "16MiB")
	e2e.Admin(t, cl, "volume", "create", "third", "--size", "16MiB")
	e2e.Admin(t, cl, "target", "create", target)
	e2e.Admin(t, cl, "target", "map", target, "--lun", "0", "--volume", "first")
	allow("the-first-secret")
	script := e2e.Admin(t, cl, "target", "script", target, "--system", "linux")

	disk := []string{"--disk", filepath.Join(t.TempDir(), "root.qcow2")}
	step := func(line string) {
		switch strings.TrimSpace(line) {
		case "step: map":
			e2e.Admin(t, cl, "target", "map", target, "--lun", "1", "--volume", "second")
			e2e.Admin(t, cl, "target", "map", target, "--lun", "2", "--volume", "third")
		case "step: new secret":
			allow(chap.secret)
			e2e.Admin(t, cl, "target", "unmap", "--yes", target, "--lun", "2")
		}
	}
	for _, mode := range []string{"attach", "rebooted"} {
		e2e.BootVM(t, 3*e2e.VMMax, disk, step, "script.sh", mode, script, "the-first-secret", chap.secret)
	}
}
