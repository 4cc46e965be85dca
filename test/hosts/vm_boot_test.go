//go:build e2e

package hosts

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// firmwareStallMax is the longest time for which a command of firmware may wait, with its retries.
const firmwareStallMax = 2 * time.Second

// TestVMBoot boots Debian from a volume, first with UEFI's initiator and then with iPXE. GRUB reads the kernel and writes a block,
// and no command stalls. The running system adds its other path, and writes to its root while both gateways are upgraded and one
// is killed. It ends at the other gateway, so the second boot has to take the path back.
func TestVMBoot(t *testing.T) {
	const initiator = "iqn.2026-11.dev.ashlar.test:vm"
	chap := chapOf{chapUser, chapSecret}
	built := strings.Fields(e2e.Tool(t, 20*time.Minute, e2e.VMFile("build-boot.sh")))
	in := e2e.NewInstallation(t, otherBuild(t))
	cl := e2e.StartCluster(t, cluster.Options{Gateways: 2, Env: in.Env()})
	dir := t.TempDir()
	secret := filepath.Join(dir, "secret")
	e2e.Must(t, os.WriteFile(secret, []byte(chap.secret+"\n"), 0o600))
	e2e.Admin(t, cl, "volume", "create", "root", "--from", filepath.Join(built[len(built)-1], "disk.img"))
	var volume struct{ NAA string }
	e2e.Must(t, json.Unmarshal([]byte(e2e.Admin(t, cl, "volume", "show", "root", "-o", "json")), &volume))
	const target = "iqn.2026-11.dev.ashlar.test:boot"
	e2e.Admin(t, cl, "target", "create", target)
	e2e.Admin(t, cl, "target", "map", target, "--lun", "0", "--volume", "root")
	e2e.Admin(t, cl, "target", "allow", target, "--initiator", initiator, "--chap-user", chap.user, "--chap-secret-file", secret)
	attach := filepath.Join(dir, "attach.sh")
	script := e2e.Admin(t, cl, "target", "script", target, "--system", "linux")
	e2e.Must(t, os.WriteFile(attach, []byte("export CHAP_SECRET="+chap.secret+"\n"+script), 0o600))

	for _, firmware := range []struct {
		name    string
		options func(*testing.T, bootEntry) []string
	}{{"UEFI", uefiOptions}, {"iPXE", ipxeOptions}} {
		t.Run(firmware.name, func(t *testing.T) {
			portal := watchPortal(t, cl.Portals[0])
			options := firmware.options(t, bootEntry{initiator, target, portal.port, chap})
			options = append(options, "-smbios", "type=1,serial=3"+volume.NAA)
			vm := bootFromVolume(t, options, attach, portal)
			for _, role := range []string{"gateway-1", "gateway-2"} {
				g, err := cl.Gateway(t.Context(), role)
				e2e.Must(t, err)
				result, err := in.Upgrade(t.Context(), g)
				e2e.Must(t, err)
				t.Logf("%s runs %s, with %d sessions", role, result.Version, result.Sessions)
				vm.awaitWrites()
			}
			e2e.Must(t, cl.Kill("gateway-1"))
			vm.awaitWrites()
			vm.powerOff()
			e2e.Must(t, cl.StartRole(t.Context(), "gateway-1"))
		})
	}
}

// bootedVM is a VM that runs guest/boot.sh.
type bootedVM struct {
	t       *testing.T
	control net.Conn
	rounds  chan struct{} // has a value if a round of writes has been verified
	ended   <-chan error
}

// bootFromVolume starts a VM without a disk, checks the firmware's commands, and waits until the guest writes.
func bootFromVolume(t *testing.T, firmware []string, attach string, portal *watchedPortal) *bootedVM {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	e2e.Must(t, err)
	defer listener.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 2*e2e.VMMax)
	options := strings.Fields("-M q35 -cpu Nehalem -m 512 -nodefaults -no-user-config -display none -no-reboot -serial stdio -device virtio-rng-pci")
	cmd := hostCommand(ctx, "qemu-system-x86_64", slices.Concat(options, firmware, []string{
		"-fw_cfg", "name=opt/ashlar/script,file=" + e2e.VMFile("guest/boot.sh"),
		"-fw_cfg", "name=opt/ashlar/attach,file=" + attach,
		"-fw_cfg", "name=opt/ashlar/control,string=" + listener.Addr().String(),
	})...)
	checked := false
	console := e2e.Console{Line: func(line string) {
		switch {
		case strings.Contains(line, "grub: starting Linux"):
			checked = true
			checkFirmware(t, portal.stats())
		case strings.Contains(line, "Start PXE over"), strings.Contains(line, "No bootable device"): // the firmware has given up on the volume
			cancel()
		}
	}}
	cmd.Stdout = io.MultiWriter(t.Output(), &console)
	cmd.Stderr = cmd.Stdout
	ended := make(chan error, 1)
	go func() {
		defer close(ended)
		defer listener.Close()
		if err := cmd.Run(); err != nil || !checked || !strings.Contains(console.Text.String(), "vm: status 0") {
			ended <- errors.Join(errors.New("the guest has failed"), err)
		}
	}()
	t.Cleanup(func() {
		cancel()
		<-ended
	})
	control, err := listener.Accept()
	if err != nil {
		t.Fatalf("%v; the portal has seen %+v", <-ended, portal.stats())
	}
	t.Cleanup(func() { _ = control.Close() })
	vm := &bootedVM{t: t, control: control, rounds: make(chan struct{}, 1), ended: ended}
	go vm.countRounds()
	vm.awaitWrites()
	return vm
}

// checkFirmware checks the commands of a boot, up to the start of Linux.
func checkFirmware(t *testing.T, s firmwareStats) {
	t.Logf("firmware: %+v", s)
	if s.longest > firmwareStallMax {
		t.Errorf("a command of the firmware took %v", s.longest)
	}
	if s.writes == 0 || s.pongs > 0 {
		t.Error("the test needs firmware that writes, and replies to no ping")
	}
}

func (vm *bootedVM) countRounds() {
	for lines := bufio.NewScanner(vm.control); lines.Scan(); {
		select {
		case vm.rounds <- struct{}{}:
		default:
		}
	}
}

// awaitWrites waits for a whole round of writes that begins after the call.
func (vm *bootedVM) awaitWrites() {
	vm.t.Helper()
	for range 3 { // one may be complete already, and the next in progress
		select {
		case <-vm.rounds:
		case err := <-vm.ended:
			vm.t.Fatalf("the VM has ended: %v", err)
		}
	}
}

// powerOff lets the guest check its root and end.
func (vm *bootedVM) powerOff() {
	vm.t.Helper()
	_, err := fmt.Fprintln(vm.control, "stop")
	e2e.Must(vm.t, err)
	e2e.Must(vm.t, <-vm.ended)
}
