package machine

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
)

// restartOf are the events of one restart.
func restartOf(role string) string {
	return fmt.Sprintf("stop %[1]s, exit %[1]s, start %[1]s, ready %[1]s", role)
}

// changes removes the probes of daemons that were not restarted just before.
func changes(events string) string {
	var kept []string
	for e := range strings.SplitSeq(events, ", ") {
		if role, probe := strings.CutPrefix(e, "ready "); !probe || len(kept) > 0 && kept[len(kept)-1] == "start "+role {
			kept = append(kept, e)
		}
	}
	return strings.Join(kept, ", ")
}

func (r *rig) expectVersions(version string) {
	r.t.Helper()
	s := r.awaitReady()
	if s.Version != version || s.PID != r.cmd.Process.Pid || s.Installed.GetPending() ||
		slices.ContainsFunc(s.Daemons, func(d *metav1.DaemonStatus) bool { return d.GetVersion() != version }) {
		r.t.Fatalf("not all run %s: %+v", version, s)
	}
}

// TestUpgradeAndWayBack: the other release generates another configuration for every daemon. The second exec has children
// from both programs.
func TestUpgradeAndWayBack(t *testing.T) {
	r := newRig(t, "metaserver", "chunkserver", "gateway")
	r.cfg.Disks = append(r.cfg.Disks, Disk{Number: 2, Dir: r.path("d2")})
	r.save()
	r.start(hangGuard)
	r.awaitReady()
	check(t, syscall.Kill(r.pids("etcd")[0], syscall.SIGKILL))
	r.await("a restart", func(s *State) bool { return s.Daemon("etcd").GetRestarts() == 1 && s.Ready() == nil })
	want := strings.Join([]string{
		"stop console, exit console, start console", restartOf("worker"), restartOf("chunkserver"), restartOf("chunkserver"),
		restartOf("etcd"), restartOf("metaserver"), "handover gateway",
	}, ", ")
	for _, path := range []string{v2, self()} {
		r.takeEvents()
		version := r.install(path)
		r.await("the new file", func(s *State) bool { return s.Installed.GetVersion() == version && s.Installed.GetPending() })
		o := r.upgrade(version, false)
		r.expect(o, "")
		r.expectVersions(version)
		// The console is ready when it listens, which it does after its event.
		if got := changes(r.takeEvents()); got != want || !o.GetHandedOver() || o.GetPauseMs() != 7 {
			t.Fatalf("order %v with the events\n%s\ninstead of\n%s", o, got, want)
		}
		if debug := strings.Contains(r.read("lib/run/gateway.yaml"), "debug"); debug != (path == v2) {
			t.Errorf("the gateway of %s has the configuration of the other release", version)
		}
		r.expect(r.upgrade(version, false), "")
		if changes(r.takeEvents()) != "" {
			t.Error("a repeated upgrade has changed something")
		}
	}
	if s := r.awaitReady(); s.Daemon("etcd").GetRestarts() != 1 || s.Daemon("metaserver").GetRestarts() != 0 {
		t.Errorf("the counts of restarts have changed: %+v", s)
	}
	if out, err := r.command(hangGuard).CombinedOutput(); err == nil || !strings.Contains(string(out), "already running") {
		t.Errorf("a second supervisor: %v, %s", err, out)
	}
	if fds, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", r.pids("metaserver")[2])); len(fds) > 12 {
		t.Errorf("a daemon has inherited descriptors: it has %d", len(fds))
	}
	r.stop()
}

func TestUnusableBinaryChangesNothing(t *testing.T) {
	r := newRig(t, "chunkserver", "gateway")
	r.save()
	r.start(hangGuard)
	r.awaitReady()
	r.takeEvents()
	script := func(text string) func() {
		return func() {
			r.write("text", "#!/bin/sh\n"+text+"\n")
			check(t, exec.Command("install", r.path("text"), r.path("script")).Run()) // see secondBuild
			r.install(r.path("script"))
		}
	}
	fault := func(name string) func() { return func() { r.write("v2.fault", name); r.install(v2) } }
	for _, c := range []struct {
		prepare          func()
		version, failure string
	}{
		{func() { r.install("/nowhere") }, v2, "is missing"},
		{func() { r.install(r.path("machine.yaml")) }, v2, "cannot be run"},
		{script("kill -SEGV $$"), v2, "cannot be run"},
		{fault("format"), v2, "shares no state format"},
		{fault("state"), v2, "cannot take over: unknown key"},
		{fault(""), "v3", "has version v2, not v3"},
		{func() {
			r.write("machine.yaml", "disks: [\n")
			r.await("the error", func(s *State) bool { return s.ConfigError != "" })
		}, v2, "correct the configuration file first"},
	} {
		c.prepare()
		r.expect(r.upgrade(c.version, false), c.failure)
	}
	if s, err := Status(r.cfg); err != nil || s.Version != daemon.Version || r.takeEvents() != "" {
		t.Errorf("%+v, %v, events:\n%s", s, err, r.read("events"))
	}
}

// TestFaultyDaemonStopsTheUpgrade: no retry takes another daemon down, and the way back restarts only the faulty one.
func TestFaultyDaemonStopsTheUpgrade(t *testing.T) {
	r := newRig(t, "chunkserver", "gateway")
	r.cfg.Disks = append(r.cfg.Disks, Disk{Number: 2, Dir: r.path("d2")})
	r.write("chunkserver.v2.fail", "a bug")
	r.save()
	r.start(hangGuard)
	r.awaitReady()
	r.takeEvents()
	r.expect(r.upgrade(r.install(v2), false), "chunkserver-1 does not start (a bug)")
	var wg sync.WaitGroup
	wg.Go(func() { r.expect(r.upgrade(v2, false), "replaced by a later order") })
	r.await("the retry", func(s *State) bool {
		return len(s.Orders) == 2 && s.Orders[1].GetStep() == "waiting for chunkserver-1 to be ready"
	})
	r.expect(r.upgrade(r.install(self()), false), "")
	wg.Wait()
	r.expectVersions(daemon.Version)
	if got := changes(r.takeEvents()); got != restartOf("chunkserver") {
		t.Errorf("events: %s", got)
	}
}

// TestHandoverWaitsForElections: a handover drops the sessions whose commands wait for a copyset's leader.
func TestHandoverWaitsForElections(t *testing.T) {
	r := newRig(t, "chunkserver", "gateway")
	r.write("elections", "")
	r.save()
	r.start(hangGuard)
	r.awaitReady()
	r.expect(r.upgrade(r.install(v2), false), "")
	if after := time.Since(time.UnixMilli(r.awaitReady().Daemon("chunkserver-1").GetSinceUnixMs())); after < electionsMax {
		t.Errorf("the gateway was handed over within %v of the chunkserver's start", after)
	}
}

func TestGatewayThatRefusesIsNotRestarted(t *testing.T) {
	r := newRig(t, "gateway")
	r.write("gateway.refuse", "no common format")
	r.save()
	r.start(hangGuard)
	r.awaitReady()
	r.takeEvents()
	r.expect(r.upgrade(r.install(v2), false), "no common format")
	if s := r.awaitReady(); s.Version != v2 || s.Daemon("gateway").GetVersion() != daemon.Version || !s.Installed.GetPending() || changes(r.takeEvents()) != "" {
		t.Errorf("%+v", s)
	}
	r.expect(r.upgrade(v2, true), "")
	r.expectVersions(v2)
	if changes(r.takeEvents()) != restartOf("gateway") {
		t.Errorf("events:\n%s", r.read("events"))
	}

	// An administrator hands it over.
	check(t, os.Remove(r.path("gateway.refuse")))
	version := r.install(self())
	check(t, syscall.Kill(r.pids("gateway")[1], syscall.SIGHUP))
	r.await("its version", func(s *State) bool { return s.Daemon("gateway").GetVersion() == version })
	r.expect(r.upgrade(version, false), "")
	if changes(r.takeEvents()) != "handover gateway" {
		t.Errorf("events:\n%s", r.read("events"))
	}
}

// TestExecLosesNothing re-executes the supervisor while the gateway logs, a chunkserver keeps being killed, SIGHUP arrives
// and commands ask for the status.
func TestExecLosesNothing(t *testing.T) {
	r := newRig(t, "chunkserver", "gateway")
	r.write("gateway.chatter", "")
	r.write("gateway.refuse", "stay")
	r.save()
	r.start(hangGuard)
	r.awaitReady()
	var wg sync.WaitGroup
	done := make(chan struct{})
	wg.Go(func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(2 * time.Millisecond):
			}
			if s, err := Status(r.cfg); err != nil || !s.Running || r.cmd.Process.Signal(syscall.SIGHUP) != nil {
				t.Errorf("status %+v, %v", s, err)
				return
			}
		}
	})
	rounds := 40
	if testing.Short() {
		rounds = 4
	}
	for i := range rounds {
		before := r.awaitReady().Daemon("chunkserver-1").GetRestarts()
		pids := r.pids("chunkserver")
		victim, err := os.FindProcess(pids[len(pids)-1])
		check(t, err)
		killed := make(chan error, 1)
		time.AfterFunc(rand.N(300*time.Millisecond), func() { killed <- victim.Kill() })
		version := r.install([]string{v2, self()}[i%2])
		r.upgrade(version, false)
		<-killed
		s := r.await("a new chunkserver", func(s *State) bool {
			return s.Ready() == nil && len(r.pids("chunkserver")) > len(pids) && s.Daemon("chunkserver-1").GetVersion() == version
		})
		if _, err := os.Stat(fmt.Sprint("/proc/", victim.Pid)); err == nil || s.Version != version || s.Daemon("chunkserver-1").GetRestarts() > before+1 {
			t.Fatalf("the killed process is left (%v), or: %+v", err == nil, s)
		}
	}
	close(done)
	wg.Wait()
	r.stop()
	n := 0
	for line := range strings.Lines(r.read("log")) {
		if strings.HasPrefix(line, `{"daemon":"gateway"`) && !strings.Contains(line, "hello") && !strings.HasSuffix(line, `"msg":"{\"n\":"}`+"\n") {
			if want := fmt.Sprintf(`{"daemon":"gateway","n":%d}`+"\n", n); line != want {
				t.Fatalf("log line %q instead of %q", line, want)
			}
			n++
		}
	}
	if len(r.pids("gateway")) != 1 || n == 0 {
		t.Errorf("%d lines of the gateways %v", n, r.pids("gateway"))
	}
}

// TestSignalAtAnyStep ends the supervisor during an upgrade. It exits, leaves no daemon, and completes the order when it is
// started again.
func TestSignalAtAnyStep(t *testing.T) {
	r := newRig(t, "chunkserver", "gateway")
	cluster := r.serveCluster()
	r.save()
	r.start(hangGuard)
	rounds := 60
	if testing.Short() {
		rounds = 4
	}
	for i := range rounds {
		r.awaitReady()
		version := r.install([]string{v2, self()}[i%2])
		o := &metav1.MachineOrder{Id: fmt.Sprint(i), Action: &metav1.MachineOrder_Upgrade{Upgrade: &metav1.UpgradeOrder{Version: version}}}
		cluster.give(o)
		r.await("the order", func(s *State) bool { return s.Order(o.GetId()) != nil })
		time.Sleep(rand.N(300 * time.Millisecond)) // picks the step
		check(t, r.cmd.Process.Signal([]os.Signal{syscall.SIGTERM, syscall.SIGKILL}[i/2%2]))
		guard := time.AfterFunc(hangGuard, func() { t.Error("the signal was lost"); r.cmd.Process.Kill() })
		_ = r.cmd.Wait()
		_ = guard.Stop()
		r.await("no orphans", func(*State) bool {
			return !slices.ContainsFunc(append(r.pids("gateway"), r.pids("chunkserver")...), alive)
		})
		cluster.report.Store(nil)
		r.start(hangGuard)
		r.expect(r.outcome(cluster, o), "")
		r.expectVersions(version)
	}
}

func stopOrderOf(id, run string, roles ...string) *metav1.MachineOrder {
	return &metav1.MachineOrder{Id: id, Action: &metav1.MachineOrder_Stop{Stop: &metav1.StopOrder{Roles: roles, Run: run}}}
}

func TestStopOrders(t *testing.T) {
	r := newRig(t, "chunkserver", "gateway")
	cluster := r.serveCluster()
	r.save()
	r.start(hangGuard)
	r.awaitReady()
	r.expect(r.outcome(cluster, stopOrderOf("a", "", "gateway")), "")
	run := cluster.report.Load().GetRun()
	if s := r.await("", func(*State) bool { return true }); s.Daemon("gateway").GetState() != apistate.ProcessStopped || s.Daemon("chunkserver-1").GetState() != apistate.ProcessRunning {
		t.Errorf("%+v", s)
	}
	r.expect(r.upgrade(daemon.Version, false), "shutting down")
	r.expect(r.outcome(cluster, stopOrderOf("b", run)), "")
	r.awaitReady()
	r.takeEvents()
	last := stopOrderOf("c", "", "chunkserver", "gateway")
	r.expect(r.outcome(cluster, last), "")
	check(t, r.cmd.Wait())
	if got := r.takeEvents(); got != "stop gateway, exit gateway, stop chunkserver, exit chunkserver" {
		t.Errorf("events: %s", got)
	}

	cluster.report.Store(nil)
	r.start(hangGuard)
	r.expect(r.outcome(cluster, last), "keeps running")
	r.expect(r.outcome(cluster, stopOrderOf("d", run, "gateway")), "keeps running")
	r.expect(r.outcome(cluster, &metav1.MachineOrder{Id: "e"}), "does not know this kind of order")
	r.awaitReady()
	if strings.Contains(r.takeEvents(), "stop") {
		t.Errorf("events:\n%s", r.read("events"))
	}
}
