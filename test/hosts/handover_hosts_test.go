//go:build e2e

package hosts

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// attachedHosts are initiators that each keep a verified load on a volume of their own, over a single path.
type attachedHosts struct {
	t  *testing.T
	cl *cluster.Cluster
	g  e2e.Upgradable
	// volumes has the ID of each host's volume.
	volumes map[string]int
	// stops end the loads, and report what the hosts have seen.
	stops []func()
}

// TestHandoverHosts hands a gateway over between two builds, 100 times, while libiscsi, QEMU, Linux and the tests' own initiator each
// write and verify over a single path with their default timeouts. None sees an error, and none logs in again.
func TestHandoverHosts(t *testing.T) {
	in := e2e.NewInstallation(t, otherBuild(t))
	cl := e2e.StartCluster(t, cluster.Options{Env: in.Env()})
	h := &attachedHosts{t: t, cl: cl, g: in.FirstGateway(cl), volumes: map[string]int{}}
	h.linux(h.unit("linux"))
	h.libiscsi(h.unit("libiscsi"))
	h.qemu(h.unit("qemu"))
	own := e2e.StartLoadOn(t, e2e.Client(h.unit("own"), "own"), e2e.MixedLoad)
	h.awaitIO()
	sockets := connections(t, cl.Portals[0])
	sessions := h.sessions()
	failed := h.g.Metric("failed_commands_total", "") // the unit attentions of the logins
	own.Check("before the handovers", 0)
	h.refusedBinary()

	var footprints []footprint
	var pauses []int
	versions := map[string]int{}
	for round := range e2e.Number(t, "E2E_ROUNDS", 100) {
		result, err := in.Upgrade(t.Context(), h.g.Gateway)
		e2e.Must(t, err)
		h.awaitIO()
		if now := connections(t, cl.Portals[0]); !slices.Equal(now, sockets) || result.Sessions != len(h.volumes) {
			t.Fatalf("handover %d of %d sessions: the connections were %q, and are %q", round+1, result.Sessions, sockets, now)
		}
		if n := h.g.Metric("failed_commands_total", ""); n > failed {
			t.Fatalf("%v failed commands after handover %d, and %v before the first", n, round+1, failed)
		}
		for _, counter := range []string{"logins", "aborted_commands", "protocol_errors", "rejected_requests", "panics"} {
			if n := h.g.Metric(counter+"_total", ""); n != 0 { // they start at 0 after each handover
				t.Fatalf("%v %s after handover %d", n, counter, round+1)
			}
		}
		footprints = append(footprints, footprintOf(t, h.g.PID))
		pauses = append(pauses, result.PauseMs)
		versions[result.Version]++
	}
	slices.Sort(pauses)
	t.Logf("handovers by version: %v; the gateway reports a median pause of %d ms, and at most %d ms", versions, pauses[len(pauses)/2], slices.Max(pauses))
	if len(versions) != 2 {
		t.Error("the builds did not alternate")
	}
	checkNoGrowth(t, footprints)
	if now := h.sessions(); now != sessions {
		t.Errorf("the sessions were %s, and are %s", sessions, now)
	}
	for _, stop := range h.stops {
		stop()
	}
	own.Stop()
	if report := own.Check("the handovers", e2e.PauseLimit); report.Unknown+report.Busy+own.Client.Reconnects() > 0 {
		t.Error("the host has noticed a handover")
	}
	own.Verify("after the handovers")
}

// unit creates the volume and the target of a host.
func (h *attachedHosts) unit(name string) e2e.Unit {
	u := e2e.NamedUnit(h.t, h.cl, name)
	var v struct{ ID int }
	e2e.Must(h.t, json.Unmarshal([]byte(e2e.Admin(h.t, h.cl, "volume", "show", name, "-o", "json")), &v))
	h.volumes[name] = v.ID
	return u
}

// awaitIO waits until the gateway's current build has served each host.
func (h *attachedHosts) awaitIO() {
	h.t.Helper()
	for name, id := range h.volumes {
		e2e.Eventually(h.t, "I/O of "+name, func() bool {
			if h.t.Failed() {
				h.t.FailNow()
			}
			return h.g.Metric("volume_operations_total", fmt.Sprintf(`volume="%d"`, id)) >= 50
		})
	}
}

// sessions returns what identifies the hosts' logins in "session list".
func (h *attachedHosts) sessions() string {
	h.t.Helper()
	var all []struct {
		Target, ISID string
		TSIH         int
		Since        int64 `json:"since_unix_ms"`
		Connections  []struct{ Initiator string }
	}
	e2e.Eventually(h.t, "all sessions are listed", func() bool {
		e2e.Must(h.t, json.Unmarshal([]byte(e2e.Admin(h.t, h.cl, "session", "list", "-o", "json")), &all))
		return len(all) == len(h.volumes)
	})
	return fmt.Sprint(all)
}

// refusedBinary installs the first half of the program. The gateway must refuse it, and keep serving.
func (h *attachedHosts) refusedBinary() {
	h.t.Helper()
	program, err := os.ReadFile(h.g.Builds[1])
	e2e.Must(h.t, err)
	e2e.Must(h.t, os.WriteFile(h.g.Path+".cut", program[:len(program)/2], 0o700))
	e2e.Must(h.t, h.g.Install(h.g.Path+".cut"))
	wait, err := h.g.StartHandover(h.t.Context())
	e2e.Must(h.t, err)
	result, err := wait()
	if err != nil || result.State != "refused" {
		h.t.Fatalf("a truncated binary: %+v, %v", result, err)
	}
	h.t.Logf("a truncated binary: %s", result.Reason)
}

// background runs f until the loads are stopped or the test ends. Its error fails the test.
func (h *attachedHosts) background(name string, f func() error, quit func()) {
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := f(); err != nil {
			h.t.Errorf("%s: %v", name, err)
		}
	})
	stop := func() { quit(); wg.Wait() }
	h.stops = append(h.stops, stop)
	h.t.Cleanup(stop)
}

// hostCommand prepares a program that is killed at the end of the test.
func hostCommand(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	cmd.WaitDelay = 2 * time.Second
	return cmd
}

// libiscsi runs testdata/libiscsi/load.c. libiscsi's own tools do not verify data.
func (h *attachedHosts) libiscsi(u e2e.Unit) {
	program := filepath.Join(h.t.TempDir(), "load")
	e2e.Tool(h.t, e2e.ToolMax, "gcc", "-O2", "-Wall", "-o", program, "testdata/libiscsi/load.c", "-liscsi")
	cmd := hostCommand(h.t.Context(), program, u.URL())
	stdin, err := cmd.StdinPipe()
	e2e.Must(h.t, err)
	h.background("libiscsi", func() error {
		out, err := cmd.CombinedOutput()
		h.t.Logf("libiscsi: %s", out)
		return err
	}, func() { _ = stdin.Close() })
}

// qemu has qemu-io write and read patterns, eight commands at a time. Any output other than its prompt is an error.
func (h *attachedHosts) qemu(u e2e.Unit) {
	cmd := hostCommand(h.t.Context(), "qemu-io", "-f", "raw", "-t", "none", u.URL())
	stdin, err := cmd.StdinPipe()
	e2e.Must(h.t, err)
	stdout, err := cmd.StdoutPipe()
	e2e.Must(h.t, err)
	cmd.Stderr = cmd.Stdout
	e2e.Must(h.t, cmd.Start())
	out := bufio.NewReader(stdout)
	run := func(format string, args ...any) { // does nothing after an error
		if err != nil {
			return
		}
		if text, _ := out.ReadString('>'); strings.TrimSpace(text) != "qemu-io>" {
			err = fmt.Errorf("qemu-io printed %q instead of its prompt", text)
			return
		}
		_, err = fmt.Fprintf(stdin, format+"\n", args...)
	}
	var quit atomic.Bool
	h.background("QEMU", func() error {
		round := 0
		for ; err == nil && !quit.Load(); round++ {
			for _, verb := range []string{"aio_write", "aio_read"} {
				for i, kib := range []int{4, 4, 8, 16, 32, 64, 128, 512} {
					run("%s -q -P %d %dM %dk", verb, 1+(round+i)%255, round%8*8+i, kib)
				}
				run("aio_flush")
			}
			time.Sleep(2 * time.Millisecond)
		}
		h.t.Logf("QEMU: %d writes verified", 8*round)
		run("quit")
		return errors.Join(err, stdin.Close(), cmd.Wait())
	}, func() { quit.Store(true) })
}

// linux runs guest/handover.sh, and waits until it has attached the unit. The guest continues until its control connection is closed.
func (h *attachedHosts) linux(u e2e.Unit) {
	const limit = time.Hour
	e2e.BuildVM(h.t)
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	e2e.Must(h.t, err)
	defer listener.Close()
	cmd := hostCommand(h.t.Context(), e2e.VMFile("run.sh"), "--timeout", fmt.Sprint(limit.Seconds()), e2e.VMFile("guest/handover.sh"), u.Portal, u.Target, listener.Addr().String())
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	var control io.Closer = listener
	h.background("Linux", func() error {
		defer listener.Close()
		out, err := cmd.CombinedOutput()
		h.t.Logf("Linux: %s", bytes.TrimSpace(out))
		return err
	}, func() { _ = control.Close() })
	e2e.Must(h.t, listener.SetDeadline(time.Now().Add(e2e.VMMax)))
	conn, err := listener.Accept()
	e2e.Must(h.t, err)
	control = conn
}
