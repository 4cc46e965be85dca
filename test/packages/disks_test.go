//go:build e2e

package packages

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

const (
	// bootMax and packageMax only guard against a hang.
	bootMax, packageMax = time.Hour, time.Hour
	consolePort         = "7490"
)

// TestDiskReplacement pulls disks while a host writes, and replaces one in the browser. Then all disks change their slots
// for a reboot. guest/disks.sh has the steps.
func TestDiskReplacement(t *testing.T) {
	testenv.Need(t, testenv.Root, "chromium")
	m := &machine{t: t, dir: t.TempDir(), consolePort: freePort(t)}
	m.share = cmp.Or(os.Getenv("E2E_PACKAGES"), m.file("share"))
	if os.Getenv("E2E_PACKAGES") == "" {
		e2e.Tool(t, packageMax, "make", "-C", "../..", "package", "ARCH=amd64", "DIST="+m.share)
	}
	for _, serial := range []string{"ONE", "TWO", "THREE", "SPARE"} {
		e2e.Tool(t, e2e.ToolMax, "truncate", "-s", "8G", m.file(serial))
	}
	m.boot("set-up", "scsi ONE", "scsi TWO", "nvme THREE")
	m.boot("replace", "scsi ONE", "scsi TWO", "nvme THREE")
	m.boot("moved", "scsi THREE", "nvme TWO", "sata SPARE")
}

// machine is the VM, with its drives and its console.
type machine struct {
	t *testing.T
	// dir has the root disk, and the drives under their serial numbers. share has the package.
	dir, share string
	// consolePort is the port of 127.0.0.1 that leads to the console.
	consolePort string
}

func (m *machine) file(name string) string { return filepath.Join(m.dir, name) }

func listen(t *testing.T) (listener net.Listener, port string) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	e2e.Must(t, err)
	return listener, strconv.Itoa(listener.Addr().(*net.TCPAddr).Port)
}

func freePort(t *testing.T) string {
	listener, port := listen(t)
	listener.Close()
	return port
}

// boot runs a step of guest/disks.sh. Each slot is a kind of drive and a serial number.
func (m *machine) boot(step string, slots ...string) {
	options := []string{"--forward", m.consolePort, consolePort}
	for _, slot := range slots {
		kind, serial, _ := strings.Cut(slot, " ")
		options = slices.Concat(options, []string{"--slot", kind, m.file(serial)})
	}
	m.runScript("disks.sh", step, options, m.do)
}

// requestHandler does what the guest's script asks for.
type requestHandler func(ctx context.Context, request string, args []string) error

// runScript boots the VM with further options of run.sh, runs a step of a guest script, and serves its requests.
func (m *machine) runScript(script, step string, options []string, do requestHandler) {
	options = slices.Concat(options, []string{
		"--systemd", "--mem", "2048", "--disk", m.file("root.qcow2"), "--share", m.share, "--monitor", m.file("monitor"),
	})
	listener, port := listen(m.t)
	ctx, cancel := context.WithCancel(m.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { m.serve(ctx, listener, do) })
	defer wg.Wait()
	defer listener.Close()
	defer cancel()
	e2e.BootVM(m.t, bootMax, options, func(string) {}, script, step, port)
}

// serve answers each line from the guest with "ok" or "failed", until the VM ends.
func (m *machine) serve(ctx context.Context, listener net.Listener, do requestHandler) {
	conn, err := listener.Accept()
	if err != nil { // the guest has not started, which BootVM reports
		return
	}
	defer conn.Close()
	for lines := bufio.NewScanner(conn); lines.Scan(); {
		words := strings.Fields(lines.Text())
		reply := "ok"
		if err := do(ctx, words[0], words[1:]); err != nil {
			m.t.Errorf("%s %s: %v", words[0], words[1], err)
			reply = "failed"
		}
		fmt.Fprintln(conn, reply)
	}
}

func (m *machine) do(ctx context.Context, request string, args []string) error {
	switch request {
	case "pull":
		return m.pull(args[0])
	case "plug":
		return m.plug(args[0])
	case "warn":
		return m.warn(args[0])
	case "replace":
		return m.replace(ctx, args[0], args[1], args[2])
	}
	return fmt.Errorf("unknown request %q", request)
}

// replace follows the console from the incident about the missing drive to the end of its replacement.
func (m *machine) replace(ctx context.Context, old, spare, password string) error {
	b := newBrowser(ctx)
	defer b.close()
	b.open("https://127.0.0.1:"+m.consolePort+"/", "Sign in")
	b.fill("user", "admin")
	b.fill("password", password)
	b.press("Sign in", "is missing")
	b.picture("incident")
	b.press("Replace disk", "serial number "+old, "Plug a blank drive")
	b.picture("plug")
	b.step(func() error { return m.plug(spare) })
	b.press("Choose "+spare, "Serial number "+spare, "It replaces disk")
	b.picture("confirm")
	b.press("Format and replace", "The new disk is in service")
	b.picture("rebuild")
	b.see("is no longer in the cluster")
	b.press("All disks", "serial "+spare)
	b.picture("disks")
	return b.err
}

// TestRAIDSignatures boots with udev and mdadm, and with a host's data that looks like a RAID superblock. guest/raid.sh has the steps.
func TestRAIDSignatures(t *testing.T) {
	testenv.Need(t, testenv.Root)
	m := &machine{t: t, dir: t.TempDir()}
	m.share = cmp.Or(os.Getenv("E2E_PACKAGES"), m.file("share"))
	if os.Getenv("E2E_PACKAGES") == "" {
		e2e.Tool(t, packageMax, "make", "-C", "../..", "package", "ARCH=amd64", "DIST="+m.share)
	}
	options := []string{"--systemd", "--mem", "2048", "--disk", m.file("root.qcow2"), "--share", m.share}
	for _, name := range []string{"old", "new", "half"} {
		e2e.Tool(t, e2e.ToolMax, "truncate", "-s", "8G", m.file(name))
		options = append(options, "--drive", m.file(name))
	}
	for _, step := range []string{"prepare", "rebooted"} {
		e2e.BootVM(t, bootMax, options, func(string) {}, "raid.sh", step)
	}
}
