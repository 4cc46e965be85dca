package machine

import (
	"encoding/json"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// TestStartAndStopOrder follows a first machine: only etcd and the metaserver run before it has a certificate.
func TestStartAndStopOrder(t *testing.T) {
	r := newRig(t, "metaserver", "chunkserver", "gateway")
	certificate := r.cfg.IdentityDir
	r.cfg.IdentityDir = r.path("identity")
	r.save()
	name := "@ashlar-test-" + r.cfg.Address
	systemd, err := net.ListenPacket("unixgram", name)
	check(t, err)
	defer systemd.Close()
	notified := make(chan string, 1000)
	go func() {
		for b := make([]byte, 4096); ; {
			n, _, err := systemd.ReadFrom(b)
			if err != nil {
				return
			}
			notified <- string(b[:n])
		}
	}()
	r.start(hangGuard, "NOTIFY_SOCKET="+name, "ASHLAR_ADMIN_LISTEN=127.0.0.1:1")
	r.awaitReason("metaserver", apistate.ProcessRunning, "")
	for _, name := range []string{"chunkserver-1", "gateway", "console", "worker"} {
		r.awaitReason(name, apistate.ProcessStarting, "waits for the machine's certificate")
	}
	for state, late := "", time.After(hangGuard); state != "READY=1"; {
		select {
		case state = <-notified:
		case <-late:
			t.Fatal("systemd was not notified")
		}
	}
	if n := strings.Count(r.read("events"), "start"); n > 2 {
		t.Errorf("without a certificate:\n%s", r.read("events"))
	}
	check(t, os.Rename(certificate, r.cfg.IdentityDir))
	r.awaitReady()
	if out, err := r.command(hangGuard).CombinedOutput(); err == nil || !strings.Contains(string(out), "already running") {
		t.Errorf("a second supervisor: %v, %s", err, out)
	}

	r.write("events", "")
	r.stop()
	events := strings.Split(r.read("events"), "\n")
	for _, pair := range [][2]string{{"gateway", "chunkserver"}, {"worker", "chunkserver"}, {"console", "metaserver"}, {"chunkserver", "metaserver"}, {"metaserver", "etcd"}} {
		if i := slices.Index(events, "exit "+pair[0]); i < 0 || i > slices.Index(events, "stop "+pair[1]) {
			t.Errorf("%s must have exited before %s is stopped: %q", pair[0], pair[1], events)
		}
	}
	log := r.read("log")
	for line := range strings.Lines(log) {
		if !json.Valid([]byte(line)) || !strings.Contains(line, `"daemon":`) {
			t.Errorf("log line %q", line)
		}
	}
	if s, err := Status(r.cfg); err != nil || s.Running || !strings.Contains(log, `{"daemon":"chunkserver-1","msg":"hello"}`) {
		t.Errorf("after the stop: %+v, %v", s, err)
	}
}

func TestChangesRestartOnlyWhatChanged(t *testing.T) {
	r := newRig(t, "chunkserver", "gateway")
	r.save()
	r.start(hangGuard)
	r.awaitReady()
	starts := func(after string, chunkservers, gateways int) {
		t.Helper()
		if len(r.pids("chunkserver")) != chunkservers || len(r.pids("gateway")) != gateways {
			t.Fatalf("after %s:\n%s", after, r.read("events"))
		}
	}
	r.cfg.Disks = append(r.cfg.Disks, Disk{Number: 2, Dir: r.path("d2")})
	r.save()
	r.awaitReady()
	starts("a new disk", 2, 1)

	r.write("gateway.hang", "")
	r.cfg.Disks = r.cfg.Disks[1:]
	r.cfg.Overrides = map[string]map[string]any{"gateway": {"log-level": "debug"}}
	r.save()
	r.await("the gateway's stop", func(*State) bool { return strings.Contains(r.read("events"), "stop gateway") })
	if s, err := Status(r.cfg); err != nil || s.Applied == r.cfg.Version() {
		t.Errorf("the file counts as applied while an old daemon runs: %+v, %v", s, err)
	}
	check(t, os.Remove(r.path("gateway.hang")))
	if s := r.awaitReady(); s.Daemon("chunkserver-1") != nil || alive(r.pids("chunkserver")[0]) || s.Daemon("gateway").GetRestarts() != 0 {
		t.Errorf("after the removal of a disk: %+v", s)
	}
	starts("an override", 2, 2)

	valid := r.read("machine.yaml")
	r.write("machine.yaml", valid+"disks: [\n")
	r.await("the error", func(s *State) bool { return strings.Contains(s.ConfigError, "machine.yaml:") })
	starts("a typing error", 2, 2)

	// The invalid file meets a power cut.
	check(t, r.cmd.Process.Kill())
	_ = r.cmd.Wait() // reports the signal
	r.await("no orphans", func(*State) bool {
		return !slices.ContainsFunc(append(r.pids("gateway"), r.pids("chunkserver")...), alive)
	})
	r.start(hangGuard)
	r.awaitReason("chunkserver-2", apistate.ProcessRunning, "")
	r.write("machine.yaml", valid)
	r.awaitReady()
	starts("a restart", 3, 3)
}

func TestFailuresAreExplainedAndRetried(t *testing.T) {
	r := newRig(t, "chunkserver", "gateway")
	busy, err := net.Listen("tcp", r.cfg.HostPort(PortGateway))
	check(t, err)
	r.write("chunkserver.fail", "is the disk mounted?\nMount it.")
	r.save()
	r.start(100 * time.Millisecond)
	r.awaitReason("gateway", apistate.ProcessFailed, "another program listens on "+r.cfg.HostPort(PortGateway))
	s := r.await("a restart", func(s *State) bool { return s.Daemon("chunkserver-1").GetRestarts() >= 2 })
	if got := s.Daemon("chunkserver-1").GetError(); got != "is the disk mounted?; Mount it." {
		t.Errorf("the reason is %q", got)
	}
	if log := r.read("log"); !strings.Contains(log, `"restart in":"250ms"`) {
		t.Errorf("no delay in the log:\n%s", log)
	}
	check(t, busy.Close())
	check(t, os.Remove(r.path("chunkserver.fail")))
	if s := r.awaitReady(); s.Daemon("chunkserver-1").GetError() != "" {
		t.Errorf("a running daemon has an error: %+v", s)
	}

	check(t, syscall.Kill(r.pids("gateway")[0], syscall.SIGKILL))
	r.await("the gateway's restart", func(s *State) bool { return s.Daemon("gateway").GetRestarts() == 1 && s.Ready() == nil })

	r.write("gateway.hang", "")
	r.stop()
	if log := r.read("log"); !strings.Contains(log, "did not stop in time") || !strings.Contains(log, "it was killed (SIGKILL)") {
		t.Error("the log lacks a reason")
	}
}

// TestPausedDaemonIsNotRestarted: a daemon that stands still for longer than it may take to stop keeps its process.
func TestPausedDaemonIsNotRestarted(t *testing.T) {
	testenv.Slow(t)
	r := newRig(t, "gateway")
	r.save()
	r.start(100 * time.Millisecond)
	r.awaitReady()
	pid := r.pids("gateway")[0]

	check(t, syscall.Kill(pid, syscall.SIGSTOP))
	time.Sleep(3 * time.Second)
	check(t, syscall.Kill(pid, syscall.SIGCONT))

	if s := r.awaitReady(); s.Daemon("gateway").GetRestarts() != 0 || len(r.pids("gateway")) != 1 || !alive(pid) {
		t.Errorf("the daemon was restarted:\n%s", r.read("events"))
	}
}

func TestDelayDoublesUpToALimit(t *testing.T) {
	log, err := daemon.NewLogger(io.Discard, "info")
	check(t, err)
	s := &supervisor{service: service{log: log}}
	p := &process{spec: &spec{}, started: time.Now()}
	var delays []time.Duration
	for range 8 {
		s.failed(p, "")
		delays = append(delays, p.delay/delayMin)
	}
	p.started = time.Now().Add(-2 * stableAfter)
	s.failed(p, "")
	if !slices.Equal(delays, []time.Duration{1, 2, 4, 8, 16, 32, 40, 40}) || p.delay != delayMin {
		t.Errorf("delays of %d times %v, and %v after a long run", delays, delayMin, p.delay)
	}
}

// TestRemovedMachineStaysStopped: the removal outlasts a restart, and ends with a new certificate.
func TestRemovedMachineStaysStopped(t *testing.T) {
	r := newRig(t, "gateway")
	id, err := trust.Open(r.cfg.IdentityDir, trust.Gateway, nil)
	check(t, err)
	check(t, replaceFile(r.cfg.runFile("removed"), []byte(id.Machine().ID)))
	r.save()
	r.start(hangGuard)
	if s := r.await("the removal", func(s *State) bool { return s.Removed }); len(s.Daemons) > 0 || !strings.Contains(s.Ready().Error(), "was removed") {
		t.Errorf("%+v", s)
	}
	next := trusttest.Closed(t).Dir(t, time.Now(), trust.Gateway)
	for _, name := range []string{"trust.json", "machine.pem"} {
		check(t, os.Rename(filepath.Join(next, name), filepath.Join(r.cfg.IdentityDir, name)))
	}
	r.awaitReady()
}

// TestHalfWrittenFileIsIgnored: the first part of a file is valid, and has no disks.
func TestHalfWrittenFileIsIgnored(t *testing.T) {
	const whole = minimal + "disks: [{number: 1, dir: /a}]\n"
	s := &source{file: filepath.Join(t.TempDir(), "machine.yaml"), text: []byte(whole), seen: []byte(whole)}
	for i, text := range []string{minimal, whole, whole, minimal, minimal} {
		check(t, os.WriteFile(s.file, []byte(text), 0o600))
		s.readAt = time.Time{}
		if c := s.changed(); (c != nil) != (i == 4) {
			t.Errorf("read %d gives %+v", i, c)
		}
	}
}

// TestNoDaemonStartsAfterReset: a reset can take the file away after the supervisor has read it, while that waits for the disk agent.
func TestNoDaemonStartsAfterReset(t *testing.T) {
	c := Default()
	c.Dir = t.TempDir()
	s := &supervisor{service: service{source: &source{file: filepath.Join(t.TempDir(), "machine.yaml")}}}
	if err := s.run(t.Context(), c, nil, nil); err == nil || !strings.Contains(err.Error(), "does not exist") {
		t.Fatalf("the supervisor returned %v", err)
	}
	if left, err := os.ReadDir(c.Dir); err != nil || len(left) > 0 {
		t.Errorf("the directory of the machine has %v, %v", left, err)
	}
}

// TestBlockedLogBlocksNoDaemon: nobody reads the supervisor's stderr.
func TestBlockedLogBlocksNoDaemon(t *testing.T) {
	blocked, w := io.Pipe()
	defer blocked.Close()
	q := newLogQueue(w)
	line := `{"msg":"` + strings.Repeat("x", 60<<10) + "\"}\n"
	pipe, daemon, err := os.Pipe()
	check(t, err)
	defer pipe.Close()
	go func() {
		defer daemon.Close()
		io.WriteString(daemon, strings.Repeat(line, 2*queueMax/len(line))+"panic: boom\n\n"+strings.Repeat("goroutine 1\n", tailMax/50))
	}()
	log := &tail{queue: q}
	reason := (&output{name: "gateway", pipe: pipe, log: log}).forward()
	if recent := log.read().Recent; len(recent) > tailMax || recent[0] != '{' || !strings.Contains(string(recent), "panic: boom") {
		t.Errorf("the tail has %d bytes, and must have whole lines and the panic", len(recent))
	}
	if !strings.HasSuffix(reason, "panic: boom") || q.dropped.Load() == 0 || q.queued.Load() > queueMax {
		t.Errorf("reason %q, %d lines dropped, %d bytes queued", reason, q.dropped.Load(), q.queued.Load())
	}
}
