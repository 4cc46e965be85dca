//go:build e2e

package machines

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
)

const startUpgrade = "ashlar cluster upgrade start"

// loneHost has a single path, and must never log in again.
type loneHost struct {
	*host
	volume string
}

// attachLone creates a volume, and starts a host on it at the machine's gateway.
func (m *machine) attachLone() *loneHost {
	m.t.Helper()
	volume := "at-" + m.name
	name := "iqn.2026-12.com.example:at-" + m.name
	m.run("ashlar volume create " + volume + " --size 1G --timeout 3m")
	var binding struct{ Target string }
	m.runJSON("ashlar volume bind "+volume+" --no-chap --to "+name, &binding)
	h := &host{t: m.t, client: load.NewClient(initiator.Config{Target: binding.Target, Name: name}, m.portal())}
	h.load = load.New(h.client, load.Config{Blocks: hostBlocks, Depth: 2, MaxBlocks: 32, ReadPct: 30, UnmapPct: 2, Seed: 1, Pause: 20 * time.Millisecond})
	l := &loneHost{h, volume}
	l.start()
	m.t.Cleanup(l.detach)
	eventually(m.t, "the host's first I/O", func() error {
		if h.load.Done() == 0 {
			return errors.New("none yet")
		}
		return nil
	})
	h.load.Report() // the login is not part of any measurement
	return l
}

// start starts the load. Unlike that of a host, its stop keeps the session.
func (h *loneHost) start() {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { h.load.Run(ctx); close(done) }()
	h.stop = func() { cancel(); <-done }
}

func (h *loneHost) detach() { h.stop(); h.client.Close() }

// verifyLone reads the hosts' data. It fails the test after any error, wrong data or further login.
func verifyLone(after string, hosts ...*loneHost) {
	for _, h := range hosts {
		h.t.Helper()
		h.stop()
		r := h.load.Report()
		h.t.Logf("%s: %s: %s; slowest at %s", after, h.volume, &r, r.SlowestAt.Format("15:04:05.0"))
		ctx, cancel := context.WithTimeout(context.Background(), hangGuard)
		e2e.Must(h.t, h.load.Verify(ctx))
		cancel()
		read := h.load.Report()
		if bad := slices.Concat(r.Errors, r.Violations, read.Errors, read.Violations); len(bad) > 0 || r.Unknown > 0 || r.Writes == 0 || h.client.Reconnects() > 0 {
			h.t.Fatalf("%s: %s: %d new logins, findings %q", after, h.volume, h.client.Reconnects(), bad)
		}
		h.start()
	}
}

// installed is a cluster in which each machine has a host.
type installed struct {
	t        *testing.T
	machines []*machine
	hosts    []*loneHost
}

func withHosts(machines ...*machine) *installed {
	c := &installed{t: machines[0].t, machines: machines}
	for _, m := range machines {
		c.hosts = append(c.hosts, m.attachLone())
	}
	return c
}

// setUpMachines sets up a healthy cluster of three machines.
func (s *site) setUpMachines() []*machine {
	m1 := s.add("m1").setUp(nil)
	all := []*machine{m1, s.add("m2").setUp(m1), s.add("m3").setUp(m1)}
	m1.awaitCluster(all...)
	return all
}

type upgradeProgress struct {
	State, Version, Problem string
	Machines                []struct{ Name, State string }
}

// progress returns the progress of the upgrade as the machine sees it.
func (m *machine) progress() (upgradeProgress, error) {
	var status struct{ Progress upgradeProgress }
	out, _, err := m.try("ashlar cluster upgrade status -o json")
	if err == nil {
		err = json.Unmarshal([]byte(out), &status)
	}
	return status.Progress, err
}

// awaitPlan waits until nothing is in the way of an upgrade to a build.
func (m *machine) awaitPlan(to build) {
	m.t.Helper()
	m.retry(startUpgrade + " --dry-run >/run/plan; status=$?; cat /run/plan; [ $status = 0 ] && grep -q '^Version: *" + to.version + "$' /run/plan")
}

// awaitTurn waits until the upgrade to a build has begun with its nth machine, counted from 0, and returns that.
func (c *installed) awaitTurn(to build, n int) (current *machine) {
	c.t.Helper()
	eventually(c.t, fmt.Sprint("the turn of machine ", n), func() error {
		p, err := c.machines[0].progress()
		if err != nil || p.Version != to.version || len(p.Machines) <= n || slices.Contains([]string{"pending", "waiting"}, p.Machines[n].State) {
			return errors.Join(err, fmt.Errorf("the upgrade is at %+v", p))
		}
		current = c.named(p.Machines[n].Name)
		return nil
	})
	return current
}

func (c *installed) named(name string) *machine {
	return c.machines[slices.IndexFunc(c.machines, func(m *machine) bool { return m.name == name })]
}

// active returns the machine of the active metaserver.
func (c *installed) active() *machine {
	c.t.Helper()
	var status struct{ Metaservers []struct{ Name string } }
	e2e.Must(c.t, json.Unmarshal([]byte(c.machines[0].retry("ashlar cluster status -o json")), &status))
	return c.named(status.Metaservers[0].Name)
}

// background starts a command line, and returns a function that waits for its output and error.
func (m *machine) background(line string) (wait func() (string, error)) {
	wait = sync.OnceValues(func() (string, error) {
		out, notes, err := m.try(line)
		if err != nil {
			m.t.Log(err)
		}
		return notes + out, err
	})
	go func() { _, _ = wait() }()
	m.t.Cleanup(func() { _, _ = wait() })
	return wait
}

// upgrade installs a build, and switches to it with one command. It calls during while that runs.
func (c *installed) upgrade(name string, to build, flags string, during func()) {
	c.t.Helper()
	install(to, c.machines...)
	c.machines[0].awaitPlan(to)
	began := time.Now()
	wait := c.machines[0].background(startUpgrade + flags)
	during()
	out, err := wait()
	e2e.Must(c.t, err)
	c.t.Logf("%s took %.1f s:\n%s", name, time.Since(began).Seconds(), out)
	checkRuns(to, c.machines...)
	verifyLone(name, c.hosts...)
}

// upgradeAndBack upgrades and downgrades a cluster, and kills the active metaserver in the middle of each.
func upgradeAndBack(machines ...*machine) {
	s, c := machines[0].site, withHosts(machines...)
	for n, to := range []build{s.variant("x"), s.current()} {
		c.upgrade([]string{"the upgrade", "the downgrade"}[n], to, "", func() {
			c.awaitTurn(to, 1-n)
			active := c.active()
			if p, _ := machines[0].progress(); len(p.Machines) > 0 && p.Machines[1-n].Name == active.name {
				c.t.Fatalf("the active metaserver's machine is not the last: %+v", p)
			}
			active.killDaemon("metaserver")
		})
	}
	for _, h := range c.hosts {
		h.detach()
	}
}

// watchAlarms reads the status until the returned function is called, which fails the test if there was an alarm.
func (m *machine) watchAlarms() (verify func()) {
	ctx, cancel := context.WithCancel(m.t.Context())
	found := make(chan []string, 1)
	go func() {
		var texts []string
		for ; ctx.Err() == nil; time.Sleep(200 * time.Millisecond) {
			var status struct{ Alarms []struct{ ID, Text string } }
			if out, _, err := m.try("ashlar cluster status -o json"); err == nil && json.Unmarshal([]byte(out), &status) == nil {
				for _, a := range status.Alarms {
					texts = append(texts, a.ID+": "+a.Text)
				}
			}
		}
		found <- slices.DeleteFunc(texts, func(text string) bool { return strings.HasPrefix(text, "metaserver-young") })
	}()
	return func() {
		m.t.Helper()
		cancel()
		if texts := <-found; len(texts) > 0 {
			m.t.Errorf("alarms during planned restarts:\n%s", strings.Join(slices.Compact(texts), "\n"))
		}
	}
}

// TestFaultUpgradePaused: an upgrade raises no alarm, waits for a maintenance, and can be paused and continued.
func TestFaultUpgradePaused(t *testing.T) {
	s := newSite(t)
	c := withHosts(s.setUpMachines()...)
	next := s.variant("x")
	m1 := c.machines[0]
	m1.awaitHealthy()
	verify := m1.watchAlarms()
	c.upgrade("the upgrade", next, "", func() {})
	verify()
	m1.run(startUpgrade + " -o json | grep '\"state\": \"done\"'")

	old := s.current()
	install(old, c.machines[:2]...)
	m1.awaitOutput(startUpgrade, "different versions installed.* on m3")
	install(old, c.machines[2])
	wait := m1.background(startUpgrade)
	first := c.awaitTurn(old, 0)
	m1.run("ashlar cluster upgrade pause")
	if out, err := wait(); err == nil || !strings.Contains(out, "ashlar cluster upgrade resume") {
		t.Fatalf("the command of a paused upgrade: %v: %s", err, out)
	}
	m1.awaitOutput("ashlar cluster upgrade status", first.name+" +done")
	m1.awaitStatus("is paused, with 1 of 3 machines done")
	m1.refuses("ashlar cluster upgrade finish", "is paused")

	m1.retry("ashlar machine maintenance " + first.name + " on --force")
	wait = m1.background("ashlar cluster upgrade resume")
	m1.awaitOutput("ashlar cluster upgrade status", "Waiting until .*"+first.name+" is in maintenance")
	checkRuns(next, slices.DeleteFunc(slices.Clone(c.machines), func(m *machine) bool { return m == first })...)
	m1.run("ashlar machine maintenance " + first.name + " off")
	_, err := wait()
	e2e.Must(t, err)
	checkRuns(old, c.machines...)
	verifyLone("the paused downgrade", c.hosts...)
	m1.awaitOutput("ashlar cluster events --kind upgrade", "was paused")
}

// TestFaultUpgradeLosesMachine: the upgrade stops when a machine does not come back, and can be resumed.
func TestFaultUpgradeLosesMachine(t *testing.T) {
	s := newSite(t)
	c := &installed{t: t, machines: s.setUpMachines()}
	next := s.variant("x")
	last := c.active()
	h := last.attachLone()
	install(next, c.machines...)
	last.awaitPlan(next)
	wait := last.background(startUpgrade + " --machine-timeout 20s")
	lost := c.awaitTurn(next, 0)
	cutPower(lost)
	h.awaitIO() // the other two machines have the quorums
	verifyLone("the power cut", h)
	if out, err := wait(); err == nil || !strings.Contains(out, "machine "+lost.name+" is not reporting") {
		t.Fatalf("%v: %s", err, out)
	}
	last.awaitStatus("has stopped", "Machine "+lost.name+" is down", "ashlar cluster upgrade resume")
	last.refuses(startUpgrade, lost.name+" is not reporting")
	lost.boot()
	last.awaitOutput("ashlar machine list", lost.name+" .* up ")
	checkRuns(s.current(), slices.DeleteFunc(slices.Clone(c.machines), func(m *machine) bool { return m == lost })...)
	last.run("ashlar cluster upgrade resume")
	checkRuns(next, c.machines...)
	last.awaitHealthy()
	verifyLone("the resumed upgrade", h)
	t.Log(last.run("ashlar cluster events --kind upgrade"))
}

// TestFaultUpgradeToBrokenBuild goes back from each kind of broken package.
func TestFaultUpgradeToBrokenBuild(t *testing.T) {
	s := newSite(t)
	c := withHosts(s.setUpMachines()...)
	good := s.current()
	m1, m3 := c.machines[0], c.machines[2]
	truncated := build{path: filepath.Join(s.dir, "truncated")}
	e2e.Must(t, os.WriteFile(truncated.path, []byte("\x7fELF"), 0o755))
	install(truncated, m3)
	m1.awaitOutput(startUpgrade, "m3 cannot switch to its installed binary")

	for _, broken := range []struct {
		build
		problem string
	}{
		{s.variant("y", "ashlarbs", "ashlarXX"), "chunkserver-1 does not start"}, // it cannot read the disk
		{s.variant("z", "check-handover", "check-handoveX"), "--restart-gateway"},
	} {
		install(broken.build, c.machines...)
		m1.awaitPlan(broken.build)
		m1.refuses(startUpgrade, broken.problem)
		failed := c.awaitTurn(broken.build, 0)
		m1.awaitStatus("has stopped", broken.problem)
		checkRuns(good, slices.DeleteFunc(slices.Clone(c.machines), func(m *machine) bool { return m == failed })...)
		c.upgrade("the way back from "+broken.problem, good, "", func() {})
		m1.awaitHealthy()
	}
}

// TestFaultUpgradeSmallCluster: with one and with two machines I/O pauses, but hosts stay logged in.
func TestFaultUpgradeSmallCluster(t *testing.T) {
	s := newSite(t)
	m1 := s.add("m1").setUp(nil)
	next := s.variant("x")
	c := withHosts(m1)
	install(next, m1)
	m1.awaitOutput(startUpgrade, "--accept-pause")
	checkRuns(s.current(), m1)
	c.upgrade("one machine", next, " --accept-pause", func() {})

	m2 := s.add("m2")
	install(next, m2)
	m2.setUp(m1).awaitEtcd("m1 m2*")
	c.machines, c.hosts = append(c.machines, m2), append(c.hosts, m2.attachLone())
	c.upgrade("two machines", s.current(), " --accept-pause", func() {})
}

// TestFaultUpgradeKilledAtEachStep kills the active metaserver at a step of the first machine, and cuts the power of the
// second at the same step. The same command must finish the upgrade.
func TestFaultUpgradeKilledAtEachStep(t *testing.T) {
	s := newSite(t)
	c := &installed{t: t, machines: s.setUpMachines()}
	builds := []build{s.variant("x"), s.current()}
	m1 := c.machines[0]
	m1.run("ashlar volume create v --size 1G")
	var binding struct{ Target string }
	m1.runJSON("ashlar volume bind v --no-chap --to "+readmeHost, &binding)
	h := attach(t, readmeHost, binding.Target, m1.portal(), c.machines[1].portal(), c.machines[2].portal())
	for n, step := range []string{"", "machine.run", "chunkserver", "etcd", "metaserver", "gateway"} {
		to := builds[n%2]
		reach := func(turn int) *machine {
			m := c.awaitTurn(to, turn)
			if step != "" { // the loop is on the machine, because a step is short
				m.run("until [ \"$(" + processes(step) + " | head -1)/exe\" -ef " + to.path + " ]; do sleep 0.02; done")
			}
			return m
		}
		install(to, c.machines...)
		m1.awaitPlan(to)
		active := c.active()
		m1.run(startUpgrade + " --wait=false")
		reach(0)
		active.killDaemon("metaserver")
		powerCut(reach(1), 0)
		m1.retry(startUpgrade)
		checkRuns(to, c.machines...)
		m1.awaitHealthy()
		h.verify("the kills after the step " + step)
	}
}

// TestFaultUpgradeFullCluster upgrades a cluster with a snapshot and a clone. It waits if a full disk keeps replicas
// from catching up. The metadata is then restored from a backup that was made in the middle.
func TestFaultUpgradeFullCluster(t *testing.T) {
	s := newSite(t)
	c := withHosts(s.setUpMachines()...)
	next := s.variant("x")
	m1, full := c.machines[0], c.machines[0]
	if c.active() == m1 { // the full disk is on the first machine to restart
		full = c.machines[1]
	}
	m1.run("ashlar volume snapshot create at-m1 --name s && ashlar volume clone at-m1@s copy")
	contents := func() string {
		return m1.run("ashlar volume snapshot create copy --name now >/dev/null; for v in at-m1@s copy@now; do ashlar volume export $v - | cksum; done; " +
			"ashlar volume snapshot delete copy@now >/dev/null")
	}
	before := contents()
	full.run(`fallocate -l $(($(df --output=avail -m /srv/d1 | tail -1) - 200))M /srv/d1/fill`) // the rest is for the raft logs
	m1.awaitStatus("full")
	c.upgrade("the upgrade with a full disk", next, "", func() {
		// Whether the replicas need space to catch up depends on the blocks that the hosts have written meanwhile.
		m1.awaitOutput("ashlar cluster upgrade status", "Machine "+full.name+": .* no space|(?m:^)"+full.name+" +done")
		if strings.Contains(m1.run("ashlar cluster upgrade status"), "no space") {
			checkRuns(s.current(), slices.DeleteFunc(slices.Clone(c.machines), func(m *machine) bool { return m == full })...)
		}
		m1.retry("ashlar metadata backup /var/lib/backup.gz")
		full.run("rm /srv/d1/fill")
		time.Sleep(2 * time.Second) // leaders learn of the space after a poll and a beat, of 200 ms each
		c.awaitTurn(next, 1)
		for _, h := range c.hosts { // writes may fail while a disk is full
			if r := h.load.Report(); len(r.Violations) > 0 {
				t.Fatalf("wrong data: %q", r.Violations)
			}
		}
	})
	m1.awaitHealthy()

	install(s.current(), c.machines...) // an upgrade that came back would stop with an alarm
	for _, m := range c.machines {
		m.run("mv /var/lib/ashlar/etcd /var/lib/lost-etcd")
	}
	m1.awaitOutput("ashlar cluster status --timeout 5s", "(?s)no quorum.*ashlar recover")
	m1.run("ashlar recover --yes --older --metadata-file /var/lib/backup.gz")
	m1.awaitEtcd("m1 m2 m3")
	m1.awaitHealthy()
	if p, err := m1.progress(); err != nil || p.State != "" {
		t.Fatalf("after the restore, the upgrade is %+v: %v", p, err)
	}
	c.upgrade("the downgrade after the restore", s.current(), "", func() {})
	if after := contents(); after != before {
		t.Errorf("the snapshot and the clone have the checksums\n%s, want\n%s", after, before)
	}
}
