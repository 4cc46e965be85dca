package e2e

import (
	"bufio"
	"fmt"
	"net"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// SBDTimeouts are the watchdog timeout and msgwait of docs/reference/linux.md. sanlock keeps its defaults.
const SBDTimeouts = "-1 60 -4 120"

// LeasePoll pauses for long, because each check starts processes in a VM.
var LeasePoll = testenv.Poll{Limit: 6 * time.Minute, Every: 5 * time.Second}

// LeaseHost is a VM that runs vm/guest/leases.sh.
type LeaseHost struct {
	t *testing.T
	// ID is the host ID of sanlock, and the end of the host's name.
	ID        int
	listener  *net.TCPListener
	conn      net.Conn
	responses *bufio.Reader
	ended     chan struct{}
}

// Initiator returns the initiator name.
func (h *LeaseHost) Initiator() string {
	return fmt.Sprintf("iqn.2026-11.dev.ashlar.test:host%d", h.ID)
}

// BootLeaseHost starts a VM, which ends with the test. Call Connect before the first command.
func BootLeaseHost(t *testing.T, id int) *LeaseHost {
	BuildVM(t)
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	Must(t, err)
	h := &LeaseHost{t: t, ID: id, listener: l, ended: make(chan struct{})}
	//nolint:noctx // the cleanup still needs the VM when the context of the test is done
	cmd := exec.Command(VMFile("run.sh"), "--watchdog", "--initiator", h.Initiator(), "--timeout", fmt.Sprint(4*VMMax.Seconds()),
		VMFile("guest/leases.sh"), strconv.Itoa(l.Addr().(*net.TCPAddr).Port), fmt.Sprintf("host%d", id))
	cmd.Stdout = &Console{Line: func(line string) { t.Logf("host%d: %s", id, line) }}
	cmd.Stderr = cmd.Stdout
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	Must(t, cmd.Start())
	go func() {
		_ = cmd.Wait() // it ends by a reset or a signal
		_ = l.Close()
		close(h.ended)
	}()
	t.Cleanup(func() {
		if h.conn != nil {
			defer h.conn.Close() //nolint:errcheck // the VM is about to end
			if t.Failed() {
				output, _ := h.try("tail -n 20 /run/count.log /run/refusals; dmesg | tail -n 40")
				t.Logf("host%d:\n%s", id, output)
			}
		}
		_ = cmd.Process.Signal(syscall.SIGTERM) // it may have ended
		<-h.ended
	})
	return h
}

// Connect waits until the VM takes commands.
func (h *LeaseHost) Connect() {
	conn, err := h.listener.Accept() // the VM's timeout closes the listener
	if err != nil {
		h.t.Fatalf("host%d did not start: %v", h.ID, err)
	}
	h.conn = conn
	h.responses = bufio.NewReader(conn)
}

// Running reports whether the VM still runs.
func (h *LeaseHost) Running() bool {
	select {
	case <-h.ended:
		return false
	default:
		return true
	}
}

// try runs shell commands until one fails, and returns their output.
func (h *LeaseHost) try(script string) (string, error) {
	if err := h.conn.SetDeadline(time.Now().Add(VMMax)); err != nil {
		return "", err
	}
	if _, err := h.conn.Write([]byte(script + "\x00")); err != nil {
		return "", err
	}
	response, err := h.responses.ReadString(0)
	if err != nil {
		return "", err
	}
	status, output, _ := strings.Cut(strings.TrimSuffix(response, "\x00"), " ")
	if status != "0" {
		return output, fmt.Errorf("status %s", status)
	}
	return output, nil
}

// Shell runs shell commands that must succeed.
func (h *LeaseHost) Shell(script string) string {
	h.t.Helper()
	output, err := h.try(script)
	if err != nil {
		h.t.Fatalf("host%d: %.200s: %v\n%s", h.ID, script, err, output)
	}
	return output
}

// Await repeats a shell command until it succeeds.
func (h *LeaseHost) Await(condition string) {
	h.t.Helper()
	LeasePoll.Eventually(h.t, fmt.Sprintf("%s on host%d", condition, h.ID), func() bool {
		return h.Shell("if "+condition+" >/dev/null 2>&1; then echo yes; fi") == "yes"
	})
}

// AwaitSessions waits until so many sessions work.
func (h *LeaseHost) AwaitSessions(want int) {
	h.t.Helper()
	h.Await(fmt.Sprintf(`[ "$(sessions)" = %d ]`, want))
}

// AwaitPaths waits until so many paths to volumes work.
func (h *LeaseHost) AwaitPaths(want int) {
	h.t.Helper()
	h.Await(fmt.Sprintf(`[ "$(paths | wc -l)" = %d ]`, want))
}

// CheckLogs fails if sanlock came close to giving up its leases. It logs the longest time for which sbd did not feed its watchdog.
func (h *LeaseHost) CheckLogs() {
	log := h.Shell("cat /run/syslog")
	longest := 0
	for _, m := range regexp.MustCompile(`No liveness for (\d+) ?s`).FindAllStringSubmatch(log, -1) {
		seconds, err := strconv.Atoi(m[1])
		Must(h.t, err)
		longest = max(longest, seconds)
	}
	h.t.Logf("host%d: sbd did not feed its watchdog for up to %d s. The log of sanlock:\n%s", h.ID, longest, h.Shell("cat /var/log/sanlock.log"))
	if strings.Contains(log, "check_our_lease") {
		h.t.Errorf("host%d did not renew its leases in time:\n%s", h.ID, log)
	}
}
