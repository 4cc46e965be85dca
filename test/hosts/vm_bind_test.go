//go:build e2e

package hosts

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// chapOf is the CHAP user and secret of a binding. The zero value is no CHAP.
type chapOf struct{ user, secret string }

// awkwardChap has the characters that a shell, a URL or an option of QEMU would interpret.
var awkwardChap = []chapOf{
	{"vm1@example.com", "P@ss?w,rd%$x #1"},
	{},
	{"-o'neil x,file=/dev/null,format=$(id)", "another-secret"},
}

var boundTarget = regexp.MustCompile(`iqn\.2026-11\.dev\.ashlar:v\.[0-9a-f]+`)

// printedCommands binds a volume. It returns the target, and the commands for a system.
func printedCommands(t *testing.T, cl *cluster.Cluster, volume, system string, c chapOf) (target, commands string) {
	t.Helper()
	bind := []string{"volume", "bind", volume, "--to", "iqn.2026-11.dev.ashlar.test:vm", "--commands", system}
	if c.user != "" {
		bind = append(bind, "--chap-user="+c.user, "--chap-secret-file", secretFile(t, c.secret))
	}
	commands = e2e.Admin(t, cl, bind...)
	return boundTarget.FindString(commands), strings.TrimSpace(commands)
}

// TestVMBind runs the scripts that "volume bind" prints for Linux: three volumes with different CHAP settings, through two
// gateways, first without multipathd. After a reboot the host has all of them again. Then one gets a new secret.
func TestVMBind(t *testing.T) {
	const newSecret = "a-newer-secret"
	cl := e2e.StartCluster(t, cluster.Options{Gateways: 2})
	var volumes []string
	for i, c := range awkwardChap {
		e2e.Admin(t, cl, "volume", "create", fmt.Sprint("v", i), "--size", "16MiB")
		_, script := printedCommands(t, cl, fmt.Sprint("v", i), "linux", c)
		volumes = append(volumes, script, c.secret)
	}
	step := func(line string) {
		if strings.TrimSpace(line) == "step: new secret" {
			printedCommands(t, cl, "v0", "linux", chapOf{awkwardChap[0].user, newSecret})
		}
	}
	disk := []string{"--disk", filepath.Join(t.TempDir(), "root.qcow2")}
	for _, mode := range []string{"attach", "rebooted"} {
		e2e.BootVM(t, 2*e2e.VMMax, disk, step, "bind.sh", slices.Concat([]string{mode, newSecret}, volumes)...)
	}
}

// TestQEMUBind runs the commands that "volume bind" prints for QEMU, with three volumes in one VM.
func TestQEMUBind(t *testing.T) {
	e2e.SkipForeign(t)
	const program = "qemu-system-x86_64"
	cl := shared(t)
	script := "cd " + t.TempDir() + "\n"
	options := ""
	monitor := ""
	var targets []string
	for i, c := range awkwardChap {
		e2e.Admin(t, cl, "volume", "create", fmt.Sprint("qemu-bind-", i), "--size", "16MiB")
		target, commands := printedCommands(t, cl, fmt.Sprint("qemu-bind-", i), "qemu", c)
		before, own, _ := strings.Cut(strings.ReplaceAll(commands, "SECRET", "'"+c.secret+"'"), program)
		if c.secret != "" && strings.Contains(own, c.secret) {
			t.Errorf("the secret is in the process list: %s", own)
		}
		script += before
		options += own
		targets = append(targets, target)
		monitor += fmt.Sprintf(`qemu-io virtio%d "write -P %d 0 4k"\n`, i, i+1)
	}
	script += fmt.Sprintf(`printf '%squit\n' | %s%s -S -nodefaults -display none -monitor stdio`, monitor, program, options)
	out := e2e.Tool(t, time.Minute, "sh", "-e", "-c", script)
	for i, target := range targets {
		e2e.Admin(t, cl, "target", "allow", target, "--initiator", "*", "--shared", "--yes")
		url := fmt.Sprintf("iscsi://%s/%s/0", cl.Portals[0], target)
		if read, err := e2e.Try(t, time.Minute, "qemu-io", "-f", "raw", "-c", fmt.Sprintf("read -P %d 0 4k", i+1), url); err != nil {
			t.Errorf("the write of the VM is not in volume %d: %v\n%s\n%s", i, err, read, out)
		}
	}
}
