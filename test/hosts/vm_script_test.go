//go:build e2e

package hosts

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/scripts/e2e/cluster"
)

// TestVMScript runs the script that "target script" prints for Linux, beside the host's other storage: after mistakes,
// again for a new volume, and after a reboot.
func TestVMScript(t *testing.T) {
	const target = "iqn.2026-11.dev.ashlar.test:group"
	chap := chapOf{"-o'neil x,$(id)", `P@s'w"rd\%$x #1`}
	cl := e2e.StartCluster(t, cluster.Options{Gateways: 2})
	file := filepath.Join(t.TempDir(), "secret")
	e2e.Must(t, os.WriteFile(file, []byte(chap.secret+"\n"), 0o600))
	e2e.Admin(t, cl, "volume", "create", "first", "--size", "16MiB")
	e2e.Admin(t, cl, "volume", "create", "second", "--size", "16MiB")
	e2e.Admin(t, cl, "target", "create", target)
	e2e.Admin(t, cl, "target", "map", target, "--lun", "0", "--volume", "first")
	e2e.Admin(t, cl, "target", "allow", target, "--initiator", "iqn.2026-11.dev.ashlar.test:vm", "--chap-user="+chap.user, "--chap-secret-file", file)
	script := e2e.Admin(t, cl, "target", "script", target, "--system", "linux")

	disk := []string{"--disk", filepath.Join(t.TempDir(), "root.qcow2")}
	mapAnother := func(line string) {
		if strings.Contains(line, "map another volume") {
			e2e.Admin(t, cl, "target", "map", target, "--lun", "1", "--volume", "second")
		}
	}
	for _, mode := range []string{"attach", "rebooted"} {
		boot(t, disk, mapAnother, "script.sh", mode, script, chap.secret)
	}
}
