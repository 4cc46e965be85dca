//go:build e2e

package hosts

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// guest runs a script in the VM and returns what its console said. The test fails when the script does.
func guest(t *testing.T, script string, args ...string) string {
	t.Helper()
	return guestWith(t, func(string) {}, script, args...)
}

// guestWith is guest that hands over each line of the console as it comes.
func guestWith(t *testing.T, line func(string), script string, args ...string) string {
	t.Helper()
	return boot(t, nil, line, script, args...)
}

// boot is guestWith with further options of vm/run.sh.
func boot(t *testing.T, options []string, line func(string), script string, args ...string) string {
	t.Helper()
	return e2e.BootVM(t, e2e.VMMax, options, line, script, args...)
}

// handOverAt returns a reader of the guest's console. It hands the unit's gateway over three times, each with I/O in flight, from a step of
// basic.sh on. The guest must keep its connection. Call wait after the guest has ended.
func handOverAt(t *testing.T, u e2e.Unit, step string) (reader func(line string), wait func()) {
	if u.Cluster == nil {
		return func(string) {}, func() {}
	}
	g, err := u.Cluster.Gateway(t.Context(), "gateway-1")
	e2e.Must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wait = func() { cancel(); wg.Wait() }
	t.Cleanup(wait)
	handOver := func() {
		for n := 0; n < 3; time.Sleep(100 * time.Millisecond) {
			page, err := g.Read(ctx, "/metrics")
			if err == nil && e2e.MetricOf(page, "volume_waiting_operations", "") == 0 {
				continue
			}
			result, err := g.HandOver(ctx)
			n++
			if err != nil || result.Sessions == 0 {
				t.Errorf("handover %d: %+v, %v", n, result, err)
				return
			}
		}
	}
	return func(line string) {
		if strings.HasSuffix(line, "] "+step) {
			wg.Go(handOver)
		}
	}, wait
}

// TestVM attaches open-iscsi, makes a file system with files and runs fio with verify, while the gateway hands over and the volume
// moves. After a restart of the whole cluster the files are still there, and fstrim frees the space of deleted ones.
func TestVM(t *testing.T) {
	u := newUnit(t, "256MiB")
	handOver, awaitHandovers := handOverAt(t, u, "mkfs.ext4")
	move, awaitMove := moveAt(t, u, "fio")
	out := guestWith(t, func(line string) { handOver(line); move(line) }, "basic.sh", u.Portal, u.Target, fmt.Sprint(u.LUN))
	awaitHandovers()
	awaitMove()
	if !strings.Contains(out, "sums") && !strings.Contains(out, "file1: OK") {
		t.Errorf("no checksums in the output:\n%s", out)
	}
	if u.Cluster == nil {
		guest(t, "again.sh", u.Portal, u.Target, fmt.Sprint(u.LUN))
		return
	}
	var most int64
	awaitAllocated(t, u, func(n int64) bool { most = n; return n >= 104<<20 }, "the 104 MiB of the files, or more")
	e2e.Must(t, u.Cluster.Stop())
	e2e.Must(t, u.Cluster.Restart(t.Context()))
	guest(t, "again.sh", u.Portal, u.Target, fmt.Sprint(u.LUN))
	awaitAllocated(t, u, func(n int64) bool { return n <= most-60<<20 },
		fmt.Sprintf("60 MiB less than the most (%d) after fstrim of 88 MiB", most))
}

// Secrets of the CHAP test: 12 to 16 bytes, one per direction.
const (
	chapUser, chapSecret     = "vm-user", "vm-secret-0001"
	mutualUser, mutualSecret = "target-user", "tg-secret-0002"
)

// TestVMChap logs in with open-iscsi: one-way and mutual CHAP, and every wrong combination is refused.
func TestVMChap(t *testing.T) {
	if os.Getenv("E2E_PORTAL") != "" {
		t.Skip("needs a target whose secrets are known")
	}
	if e2e.Foreign() {
		tgt, err := cluster.StartTGT(t.Context(), cluster.TGTOptions{
			Dir: t.TempDir(), Size: 64 << 20, CHAPUser: chapUser, CHAPSecret: chapSecret,
		})
		e2e.Must(t, err)
		t.Cleanup(func() { e2e.Must(t, tgt.Stop()) })
		guest(t, "chap.sh", tgt.Portal, tgt.Target, "1", chapUser, chapSecret)
		return
	}
	secret := func(name, text string) string {
		file := filepath.Join(t.TempDir(), name)
		e2e.Must(t, os.WriteFile(file, []byte(text+"\n"), 0o600))
		return file
	}
	u := newUnit(t, "64MiB", "--initiator", "iqn.2026-11.dev.ashlar.test:vm",
		"--chap-user", chapUser, "--chap-secret-file", secret("in", chapSecret),
		"--mutual-user", mutualUser, "--mutual-secret-file", secret("out", mutualSecret))
	guest(t, "chap.sh", u.Portal, u.Target, "0", chapUser, chapSecret, mutualUser, mutualSecret)
}

// TestVMMoved has open-iscsi in the middle of its I/O when its target is redirected to the other gateway: it is asked to log
// out, logs in again, is sent on, and its I/O goes on.
func TestVMMoved(t *testing.T) {
	t.Parallel() // most of it is waiting
	const target = "iqn.2026-11.dev.ashlar.test:moved"
	cl := e2e.StartCluster(t, cluster.Options{Gateways: 2})
	e2e.Admin(t, cl, "volume", "create", "moved", "--size", "64MiB")
	e2e.Admin(t, cl, "target", "create", target)
	e2e.Admin(t, cl, "target", "map", target, "--lun", "0", "--volume", "moved")
	e2e.Admin(t, cl, "target", "allow", target, "--initiator", "*")
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		for ctx.Err() == nil {
			out, err := cl.Admin(ctx, "volume", "show", "moved", "-o", "json")
			if err == nil && strings.Contains(string(out), `"gateway": "gateway-1"`) { // the host has attached there
				if out, err := cl.Admin(ctx, "target", "redirect", target, "--to", cl.Portals[1]); err != nil {
					t.Errorf("%v: %s", err, out)
				}
				return
			}
			select {
			case <-ctx.Done():
			case <-time.After(200 * time.Millisecond):
			}
		}
	})
	t.Cleanup(func() { cancel(); wg.Wait() })
	if out := guest(t, "moved.sh", cl.Portals[0], target, "0", cl.Portals[1]); !strings.Contains(out, "moved to "+cl.Portals[1]) {
		t.Errorf("the host did not move:\n%s", out)
	}
}

// TestVMStopped has open-iscsi in the middle of its I/O when a LUN is mapped, its gateway is stopped and started again, and
// another LUN is mapped. It sees the LUNs without looking for them, and its I/O goes on.
func TestVMStopped(t *testing.T) {
	t.Parallel() // most of it is waiting
	const target = "iqn.2026-11.dev.ashlar.test:stopped"
	cl := e2e.StartCluster(t, cluster.Options{})
	e2e.Admin(t, cl, "target", "create", target)
	e2e.Admin(t, cl, "target", "allow", target, "--initiator", "*")
	mapped := func(lun string) error {
		if out, err := cl.Admin(t.Context(), "volume", "create", "stopped"+lun, "--size", "64MiB"); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		if out, err := cl.Admin(t.Context(), "target", "map", target, "--lun", lun, "--volume", "stopped"+lun); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	}
	e2e.Must(t, mapped("0"))
	ctx, cancel := context.WithCancel(t.Context())
	// busy waits until the host has sent some commands in a session that began after since.
	busy := func(since int64) (began int64) {
		for ctx.Err() == nil {
			var list []struct {
				SinceUnixMs int64 `json:"since_unix_ms"`
				Commands    int
			}
			out, err := cl.Admin(ctx, "session", "list", "--target", target, "-o", "json")
			if err == nil && json.Unmarshal(out, &list) == nil && len(list) == 1 && list[0].SinceUnixMs > since && list[0].Commands > 300 {
				return list[0].SinceUnixMs
			}
			select {
			case <-ctx.Done():
			case <-time.After(300 * time.Millisecond):
			}
		}
		return 0
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		began := busy(0)
		if ctx.Err() != nil {
			return
		}
		err := mapped("1")
		pid, perr := cl.PID("gateway-1")
		if err = errors.Join(err, perr); err == nil {
			err = cl.Signal("gateway-1", syscall.SIGTERM)
		}
		for err == nil && cluster.Running(pid) && ctx.Err() == nil {
			time.Sleep(50 * time.Millisecond)
		}
		if err == nil {
			err = cl.StartRole(ctx, "gateway-1")
		}
		busy(began)
		if err == nil && ctx.Err() == nil {
			err = mapped("2")
		}
		if err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() { cancel(); wg.Wait() })
	t.Log(guest(t, "stopped.sh", cl.Portals[0], target))
}
