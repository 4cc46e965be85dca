package dev

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
)

// TestFewFiles: a limit of open files that the cluster would reach is refused in one line, and nothing is started.
func TestFewFiles(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	dev := program(t.Context(), "dev", "--dir", dir)
	cmd := exec.CommandContext(t.Context(), "sh", append([]string{"-c", `ulimit -n 256 && exec "$@"`, "sh"}, dev.Args...)...)
	cmd.Env = dev.Env
	out, err := cmd.CombinedOutput()
	if err == nil || bytes.Count(out, []byte("\n")) != 1 || !bytes.Contains(out, []byte("(ulimit -n 372)")) {
		t.Errorf("%v: %s", err, out)
	}
	if exists(dir) {
		t.Error("the directory was made")
	}
}

// TestRoom: a cluster starts where it has room, and one that has data starts to serve it with much less.
func TestRoom(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct {
		data    bool
		free    uint64
		refused bool
		told    bool
	}{
		{false, 1 << 40, false, false},
		{false, 2000 * mib, true, false},
		{false, 0, true, false},
		{true, 1 << 40, false, false},
		{true, 1000 * mib, false, true},
		{true, 100 * mib, true, false},
	} {
		o := &options{dir: t.TempDir(), chunkservers: 3}
		if c.data {
			write(t, filepath.Join(o.dir, "chunkserver-1"), "")
		}
		var told bytes.Buffer
		err := o.checkSpace(c.free, &told)
		if (err != nil) != c.refused || (told.Len() > 0) != c.told {
			t.Errorf("%+v: %v, told %q", c, err, &told)
		}
	}
}

// TestRoomOfASmallDisk: a reserve that was set for the daemons is the user's choice.
func TestRoomOfASmallDisk(t *testing.T) {
	t.Setenv("ASHLAR_RESERVE_BYTES", "100663296")
	for _, separate := range []bool{false, true} {
		o := &options{dir: t.TempDir(), chunkservers: 3, separate: separate}
		var told bytes.Buffer
		if err := o.checkSpace(1<<30, &told); (err == nil) != separate || told.Len() > 0 {
			t.Errorf("separate %t: %v, told %q", separate, err, &told)
		}
	}
}

func TestRemedy(t *testing.T) {
	for err, want := range map[error]string{syscall.ENOSPC: "disk space", syscall.EMFILE: "ulimit -n", syscall.EIO: ""} {
		if got := remedy(fmt.Errorf("etcd: %w", err)); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%v: %q", err, got)
		}
	}
}

func listen(t *testing.T, address string) {
	t.Helper()
	l, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
}

// gatewayAt returns a gateway with its portal and its HTTP endpoint.
func gatewayAt(portal, admin string) *instance {
	cfg := daemon.Gateway.Config().(*daemon.GatewayConfig)
	cfg.Portals = []string{portal}
	cfg.AdminListen = admin
	return &instance{role: daemon.Gateway, number: 1, cfg: cfg}
}

// TestOccupiedPortIsNamed: all addresses on which something else listens are named at once, with the flags that choose others.
func TestOccupiedPortIsNamed(t *testing.T) {
	portal := freeport.Address(t)
	admin := freeport.Address(t)
	free := freeport.Address(t)
	listen(t, portal)
	listen(t, admin)
	for _, c := range []struct {
		portal, admin string
		want          []string
	}{
		{portal, free, []string{portal + " (gateway-1)", "another --portal"}},
		{free, admin, []string{admin + " (gateway-1)", "another --meta"}},
		{portal, admin, []string{portal, admin, "--portal and --meta"}},
		{free, free, []string{"same port", "--portal"}},
	} {
		err := checkPorts(t.Context(), []*instance{gatewayAt(c.portal, c.admin)}, 0)
		for _, want := range c.want {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("portal %s, admin %s: %v, want %q", c.portal, c.admin, err, want)
			}
		}
	}
	if err := checkPorts(t.Context(), []*instance{gatewayAt(free, freeport.Address(t))}, 0); err != nil {
		t.Error(err)
	}
}

// TestRefusedAddress: an address at which nobody can listen is refused in words.
func TestRefusedAddress(t *testing.T) {
	c := listenAddress{"192.0.2.10:860", "gateway-1", "--portal"}
	for err, want := range map[error]string{
		syscall.EADDRNOTAVAIL: "192.0.2.10:860 is not an address of this machine: choose another --portal",
		syscall.EACCES:        "only root can listen", errors.New("no such host"): "no such host",
	} {
		if got := c.refused(&net.OpError{Op: "listen", Err: err}); !strings.Contains(got.Error(), want) {
			t.Errorf("%v: %v", err, got)
		}
	}
}

// TestLockDir: a cluster keeps others out, and "ashlar dev start" where there is no daemon by itself.
func TestLockDir(t *testing.T) {
	dir := t.TempDir()
	for _, separate := range []bool{true, false} {
		unlock, err := lockDir(dir, separate)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := lockDir(dir, true); err == nil || !strings.Contains(err.Error(), "in use") {
			t.Errorf("a second one: %v", err)
		}
		if runsInOne(dir) == separate {
			t.Errorf("separate %t: runs in one process: %t", separate, runsInOne(dir))
		}
		unlock()
		if runsInOne(dir) {
			t.Error("runs after its end")
		}
	}
	file := filepath.Join(dir, "file")
	write(t, file, "")
	if _, err := lockDir(file, true); err == nil || err.Error() != "cannot write "+file+": not a directory: choose another --dir" {
		t.Errorf("a file: %v", err)
	}
}
