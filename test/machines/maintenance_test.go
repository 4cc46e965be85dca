//go:build e2e

package machines

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
)

// shortRecoverAfter is the metaservers' recover-after in these tests.
const shortRecoverAfter = 8 * time.Second

// plannedCluster is a cluster with a host under verified load.
type plannedCluster struct {
	t        *testing.T
	machines []*machine
	host     *host
	target   string
	// spare has the host's idle sessions.
	spare []*load.Client
}

// newPlannedCluster sets up n machines. With settings, their metaservers get these overrides.
func newPlannedCluster(t *testing.T, n int, settings string) *plannedCluster {
	t.Helper()
	s := newSite(t)
	c := &plannedCluster{t: t}
	var portals []string
	for i := range n {
		m := s.add(fmt.Sprint("m", i+1))
		c.machines, portals = append(c.machines, m), append(portals, m.portal())
		if i == 0 {
			m.run("ashlar setup --disk /srv/d1")
		} else {
			m.join(strings.TrimSpace(c.machines[0].retry("ashlar machine token")))
		}
	}
	for _, m := range c.machines {
		if settings != "" {
			m.override("metaserver", settings)
			m.awaitCluster(c.machines...)
		}
	}
	var binding struct{ Target string }
	c.machines[0].run("ashlar volume create vm-1 --size 100G")
	c.machines[0].runJSON("ashlar volume bind vm-1 --no-chap --to "+readmeHost, &binding)
	c.target, c.host = binding.Target, attach(t, readmeHost, binding.Target, portals...)
	c.host.awaitIO()
	return c
}

// addPath logs the host in at a machine, as multipath does.
func (c *plannedCluster) addPath(m *machine) {
	c.t.Helper()
	client := load.NewClient(initiator.Config{Target: c.target, Name: readmeHost}, m.portal())
	c.t.Cleanup(client.Close)
	ctx, cancel := context.WithTimeout(c.t.Context(), hangGuard)
	defer cancel()
	_, err := client.Session(ctx)
	e2e.Must(c.t, err)
	c.spare = append(c.spare, client)
}

// logOut ends the load and all sessions of the host.
func (c *plannedCluster) logOut() {
	c.host.stop()
	for _, client := range append(c.spare, c.host.client) {
		client.Close()
	}
}

// plannedStatus is the part of the status that planned work changes.
type plannedStatus struct {
	Alarms   []struct{ ID, Text string }
	Machines []struct {
		Name, State  string
		KnownDaemons []struct{ Active bool } `json:"known_daemons"`
		Disks        []struct{ Chunkserver uint64 }
	}
	Chunkservers []struct{ ID, Leaders, Copysets uint64 }
	Etcd         []struct {
		Machine string
		Learner bool
	}
	CopysetsDegraded int `json:"copysets_degraded"`
	Tasks            []struct{ Kind string }
}

func (m *machine) plannedStatus() (s plannedStatus) {
	m.t.Helper()
	m.runJSON("ashlar cluster status", &s)
	return s
}

// alarms returns the ids of the alarms, except for those about the load on the machine that runs the test.
func (s *plannedStatus) alarms() (ids []string) {
	for _, a := range s.Alarms {
		if a.ID != "disk-slow" && a.ID != "metaserver-young" {
			ids = append(ids, a.ID)
		}
	}
	return ids
}

// work returns the number of raft leaders on a machine, and whether it has the active metaserver.
func (s *plannedStatus) work(name string) (leaders uint64, active bool) {
	for _, m := range s.Machines {
		if m.Name != name {
			continue
		}
		active = slices.ContainsFunc(m.KnownDaemons, func(d struct{ Active bool }) bool { return d.Active })
		for _, c := range s.Chunkservers {
			if slices.ContainsFunc(m.Disks, func(d struct{ Chunkserver uint64 }) bool { return d.Chunkserver == c.ID }) {
				leaders += c.Leaders
			}
		}
	}
	return leaders, active
}

// peers returns the ids of all peers. A rebuild or a move changes them.
func (m *machine) peers() string {
	m.t.Helper()
	var copysets []struct {
		Peers []struct{ ID uint64 }
	}
	m.runJSON("ashlar copyset list", &copysets)
	if len(copysets) == 0 || copysets[0].Peers[0].ID == 0 {
		m.t.Fatalf("the copysets are %v", copysets)
	}
	return fmt.Sprint(copysets)
}

// observe checks for some time that the status has no other alarm than one, and that no replica is rebuilt.
func (m *machine) observe(d time.Duration, alarm, peers string) {
	m.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
		if s := m.plannedStatus(); !slices.Equal(s.alarms(), []string{alarm}) {
			m.t.Fatalf("the alarms are %q, want only %s", s.Alarms, alarm)
		}
	}
	if now := m.peers(); now != peers {
		m.t.Fatalf("replicas were rebuilt: the peers are\n%s, and were\n%s", now, peers)
	}
}

// show runs a command that must succeed, and logs its output.
func (m *machine) show(line string) string {
	m.t.Helper()
	began := time.Now()
	out := m.run(line + " 2>&1")
	m.t.Logf("%s# %s  (%.1f s)\n%s", m.name, line, time.Since(began).Seconds(), out)
	return out
}

// processesOf returns the ids of the machine's processes of an ashlar command, or of all commands.
func (m *machine) processesOf(command string) (pids []string) {
	m.t.Helper()
	files, err := filepath.Glob(m.path("/proc/[0-9]*/cmdline"))
	e2e.Must(m.t, err)
	for _, file := range files {
		line, _ := os.ReadFile(file) // the process may have exited
		args := strings.Split(string(line), "\x00")
		if command == "machine" && slices.Contains(args, "disk-agent") { // that command means the supervisor
			continue
		}
		if len(args) > 1 && filepath.Base(args[0]) == "ashlar" && (command == "" || args[1] == command) {
			pids = append(pids, filepath.Base(filepath.Dir(file)))
		}
	}
	return pids
}

// processOf returns the id of the machine's only process of an ashlar command.
func (m *machine) processOf(command string) string {
	m.t.Helper()
	pids := m.processesOf(command)
	if len(pids) != 1 {
		m.t.Fatalf("%s has the processes %v of ashlar %s", m.name, pids, command)
	}
	return pids[0]
}

// killActiveMetaserver kills the active metaserver, which is on one of the machines.
func killActiveMetaserver(machines ...*machine) {
	s := machines[0].plannedStatus()
	for _, m := range machines {
		if _, active := s.work(m.name); active {
			m.run("kill -KILL " + m.processOf("metaserver"))
			return
		}
	}
	machines[0].t.Fatalf("no metaserver is active: %+v", s)
}

// powerOff stops the service and cuts the power.
func (m *machine) powerOff() {
	m.t.Helper()
	pid := m.processOf("machine")
	m.run("kill " + pid)
	m.retry("! test -e /proc/" + pid)
	cutPower(m)
}

// enterMaintenance puts a machine into maintenance, and checks that it has handed over its work.
func (c *plannedCluster) enterMaintenance(m, admin *machine) {
	c.t.Helper()
	admin.show("ashlar machine ok-to-stop " + m.name + " --wait")
	admin.retry("ashlar machine maintenance " + m.name + " on --for 1h")
	s := admin.plannedStatus()
	if leaders, active := s.work(m.name); leaders > 0 || active {
		c.t.Fatalf("%s has %d leaders; active metaserver: %v", m.name, leaders, active)
	}
}

// TestFaultMaintenance reboots the machine that has the active metaserver, the etcd leader and the host's path.
func TestFaultMaintenance(t *testing.T) {
	c := newPlannedCluster(t, 3, "")
	m1 := c.machines[0]
	m2 := c.machines[1]
	m3 := c.machines[2]
	c.addPath(m2)
	c.enterMaintenance(m1, m2)
	m3.refuses("ashlar machine maintenance m3 on --force", "m1 is in maintenance")
	m1.powerOff()
	c.host.awaitIO()
	m1.boot()
	m2.retry("ashlar machine list | grep '^m1 .* up '")
	m2.show("ashlar machine maintenance m1 off")
	m2.awaitCluster(m1, m2, m3)
	c.host.verify("m1 is back")
}

// TestFaultMaintenanceOutlastsRecoverAfter keeps a machine off for longer than recover-after, across a failover. A fourth
// machine could take its replicas, and does so once a maintenance has expired.
func TestFaultMaintenanceOutlastsRecoverAfter(t *testing.T) {
	c := newPlannedCluster(t, 4, fmt.Sprintf("recover-after: %v, balance: false", shortRecoverAfter))
	m1 := c.machines[0]
	m2 := c.machines[1]
	m3 := c.machines[2]
	m4 := c.machines[3]
	m2.refuses("ashlar machine ok-to-stop m1 >&2", readmeHost)
	m2.refuses("ashlar machine maintenance m1 on", readmeHost)
	c.addPath(m2)
	c.addPath(m3)
	c.enterMaintenance(m1, m2)
	m2.show("ashlar machine maintenance m1 on --for 2h")
	peers := m2.peers()
	m3.refuses("ashlar machine ok-to-stop m2 >&2", "m1 is in maintenance")
	m1.powerOff()
	m2.observe(2*shortRecoverAfter, "maintenance", peers)
	m2.show("ashlar cluster status")
	killActiveMetaserver(m2, m3, m4)
	m2.retry("ashlar machine list | grep -c ' up ' | grep 3")
	m2.observe(2*shortRecoverAfter, "maintenance", peers)
	c.host.verify("m1 is off")

	m1.boot()
	m2.show("ashlar machine ok-to-stop m1 --wait")
	m2.retry("ashlar machine list | grep '^m1 .* up '")
	m2.show("ashlar machine maintenance m1 off")
	m2.awaitCluster(m1, m2, m3, m4)
	eventually(t, "the return of leaders", func() error {
		s := m2.plannedStatus()
		if leaders, _ := s.work("m1"); leaders == 0 {
			return fmt.Errorf("the status is %+v", s)
		}
		return nil
	})
	if now := m2.peers(); now != peers {
		t.Fatalf("replicas were rebuilt: the peers are\n%s, and were\n%s", now, peers)
	}
	c.host.verify("m1 is back")

	c.enterMaintenance(m1, m2)
	cutPower(m1)
	m2.show("ashlar machine maintenance m1 on --for 5s")
	m2.awaitStatus("Machine m1 is down")
	m2.retry("ashlar cluster status -o json | grep '\"copysets_degraded\": 0'")
	if m2.peers() == peers {
		t.Fatal("nothing was rebuilt after the maintenance had expired")
	}
	m2.show("ashlar cluster events --kind maintenance")
	c.host.verify("m1 is rebuilt")
}

// TestFaultDrainAndRemove removes the first of four machines, and never has fewer than three replicas or etcd voters.
func TestFaultDrainAndRemove(t *testing.T) {
	c := newPlannedCluster(t, 3, "")
	m1 := c.machines[0]
	m2 := c.machines[1]
	m3 := c.machines[2]
	m2.awaitCluster(m1, m2, m3)
	m2.refuses("ashlar machine drain m1", "has nowhere to go")
	m2.refuses("ashlar machine drain m1 --force", "the replicas of m1 have nowhere to go")
	m4 := m1.site.add("m4")
	m4.join(strings.TrimSpace(m2.run("ashlar machine token")))
	m2.awaitCluster(m1, m2, m3, m4)
	m2.retry("ashlar machine drain m3")
	m2.show("ashlar machine drain m3 --cancel")

	if out := m2.show("ashlar machine drain m1 --wait"); !strings.Contains(out, readmeHost) {
		t.Error("the drain does not name the host whose only path is on m1")
	}
	m2.show("ashlar machine list")
	c.addPath(m2)
	m2.retry("ashlar session list --gateway m2 | grep " + readmeHost)
	if out := m2.show("ashlar machine remove m1"); strings.Contains(out, "Warning") || strings.Contains(out, "rebuilt") {
		t.Error("the removal expects a rebuild")
	}
	s := m2.plannedStatus()
	if voters := fmt.Sprint(s.Etcd); s.CopysetsDegraded > 0 || voters != "[{m2 false} {m3 false} {m4 false}]" {
		t.Errorf("%d copysets are degraded, and etcd has %s", s.CopysetsDegraded, voters)
	}
	m2.awaitCluster(m2, m3, m4)
	cutPower(m1, m3)
	c.host.verify("m1 is removed, and m3 is off")
	m4.retry("ashlar volume resize vm-1 --size 200G --yes")
}

// awaitStopped waits until no process of ashlar is left on the machines.
func awaitStopped(machines ...*machine) {
	for _, m := range machines {
		m.t.Helper()
		eventually(m.t, "the stop of "+m.name, func() error {
			if pids := m.processesOf(""); len(pids) > 0 {
				return fmt.Errorf("the processes %v are running", pids)
			}
			return nil
		})
	}
}

// TestFaultShutdown shuts four machines down, and starts the last one long after the others.
func TestFaultShutdown(t *testing.T) {
	c := newPlannedCluster(t, 4, fmt.Sprintf("recover-after: %v, balance: false", shortRecoverAfter))
	m1 := c.machines[0]
	m2 := c.machines[1]
	m3 := c.machines[2]
	m4 := c.machines[3]
	c.host.verify("installed")
	m2.refuses("ashlar cluster shutdown --yes", readmeHost)
	m2.refuses("ashlar cluster shutdown --force", "add --yes")
	c.logOut()
	m2.show("ashlar machine ok-to-stop m4 --wait")
	peers := m2.peers()
	m2.retry("! ashlar session list | grep " + readmeHost)
	m2.show("ashlar cluster shutdown --yes")
	awaitStopped(c.machines...)
	cutPower(c.machines...)

	for _, m := range []*machine{m4, m3, m2} {
		m.boot()
	}
	c.host.start()
	m2.retry("ashlar cluster status | grep 'is waiting for m1,  *and'")
	m2.observe(2*shortRecoverAfter, "cluster-starting", peers)
	m2.show("ashlar cluster status")
	m1.boot()
	m2.awaitCluster(m1, m2, m3, m4)
	if now := m2.peers(); now != peers {
		t.Fatalf("replicas were rebuilt: the peers are\n%s, and were\n%s", now, peers)
	}
	c.host.verify("started")

	// Under load, the command and the active metaserver are killed in the middle. Then one machine never returns.
	held := m4.processOf("machine")
	m2.run("ashlar cluster shutdown --yes --force --start-within 40s >/run/shutdown.log 2>&1 & " +
		"until grep -q Stopping /run/shutdown.log; do kill -0 $! || exit 1; sleep 0.02; done; kill $!")
	m4.run("kill -STOP " + held) // so that the shutdown cannot finish first
	killActiveMetaserver(c.machines...)
	m4.run("kill -CONT " + held)
	m3.show("ashlar cluster shutdown")
	awaitStopped(c.machines...)
	cutPower(c.machines...)
	for _, m := range []*machine{m2, m3, m4} {
		m.boot()
	}
	m2.awaitStatus("is waiting for m1")
	m2.awaitStatus("Machine m1 is down")
	m2.retry("ashlar cluster status -o json | grep '\"copysets_degraded\": 0'")
	m2.show("ashlar cluster events --kind shutdown")
	c.host.verify("started without m1")
}
