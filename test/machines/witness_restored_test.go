//go:build e2e

package machines

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
)

// copyIsKnownAfter is the time after which, as the manual says, the other machines recognize a copy.
const copyIsKnownAfter = 10 * time.Second

// backUp copies the system disk of a running machine, and returns the function that restores it while the machine is off.
func (m *machine) backUp() (restore func()) {
	m.t.Helper()
	image := filepath.Join(m.dir, "system.img")
	backup := filepath.Join(m.t.TempDir(), "system.img")
	system(m.t, "fsfreeze", "--freeze", m.path("/var/lib"))
	system(m.t, "cp", "--sparse=always", image, backup)
	system(m.t, "fsfreeze", "--unfreeze", m.path("/var/lib"))
	time.Sleep(copyIsKnownAfter)

	return func() {
		e2e.Must(m.t, os.Remove(image))
		system(m.t, "cp", "--sparse=always", backup, image)
	}
}

// awaitSetAside waits until the machine has set aside a number of etcd members.
func (m *machine) awaitSetAside(members int) {
	m.t.Helper()
	m.awaitOutput("ls /var/lib/ashlar/etcd | grep -c ^removed-", fmt.Sprintf(`^%d\n`, members))
}

// stopHosts ends the load before an outage that would outlast the timeout of its commands.
func (c *witnessCluster) stopHosts() {
	c.t.Helper()
	for _, h := range c.hosts {
		h.Stop()
		h.Check("before the outage", 0)
	}
}

// expectNoReads fails if a host can read in the time that a takeover would take.
func (c *witnessCluster) expectNoReads() {
	c.t.Helper()
	h := c.hosts[1]
	ctx, cancel := context.WithTimeout(c.t.Context(), linkPauseMax)
	defer cancel()
	err := h.Load.Verify(ctx)
	if report := h.Load.Report(); err == nil || report.Reads > 0 || len(report.Violations) > 0 {
		c.t.Errorf("the outdated replicas serve: %s", &report)
	}
}

// resumeHosts waits for a healthy cluster, checks that it has all writes, and starts the load again.
func (c *witnessCluster) resumeHosts(phase string) {
	c.t.Helper()
	c.storage[0].awaitEtcd("m1 m2 w")
	c.awaitRedundancy()
	for _, h := range c.hosts {
		h.Verify(phase)
		h.Begin((*load.Load).Run)
	}
	c.verify(phase, anyPause)
}

// bootOutdatedPair lets m1 take over, and then starts only m2 and a witness that was restored from before that.
func (c *witnessCluster) bootOutdatedPair() {
	c.t.Helper()
	m1, m2, w := c.storage[0], c.storage[1], c.witness
	restore := w.backUp()
	cutPower(m2)
	c.verify("the takeover", anyPause)
	c.stopHosts()
	cutPower(m1, w)
	restore()
	w.boot()
	m2.boot()

	const status = `(?s)no quorum: w was restored to an earlier state.*I/O has stopped.*Start m1.*ashlar\s+recover\s+as\s+root\s+on\s+m2`
	m2.awaitOutput("ashlar cluster status --timeout 5s", status)
	w.awaitOutput("ashlar cluster status --timeout 5s", status)
	c.expectNoReads()
}

// TestFaultWitnessRestored restores the witness of a healthy cluster, and then after a takeover. No host gets outdated data.
func TestFaultWitnessRestored(t *testing.T) {
	c := newWitnessCluster(t, 0)
	m1, m2, w := c.storage[0], c.storage[1], c.witness
	c.startHosts()

	restore := w.backUp()
	cutPower(w)
	restore()
	w.boot()
	w.awaitSetAside(1)
	m1.awaitEtcd("m1 m2 w")
	c.awaitRedundancy()
	c.verify("the restore in a healthy cluster", anyPause)

	c.bootOutdatedPair()
	m1.boot()
	w.awaitSetAside(2)
	c.resumeHosts("the return of m1")
	m1.awaitSetAside(0)
	m2.awaitSetAside(0)
}

// TestFaultWitnessRestoredRecovery: a recovery gives the outdated machine a quorum, and I/O still waits for the current one.
func TestFaultWitnessRestoredRecovery(t *testing.T) {
	c := newWitnessCluster(t, 0)
	m1, m2 := c.storage[0], c.storage[1]
	c.startHosts()
	c.bootOutdatedPair()

	m2.run("ashlar recover --yes")
	m2.awaitStatus("Start machine m1", "ashlar cluster salvage")
	c.expectNoReads()

	m1.boot()
	c.resumeHosts("the return of m1")
}

// TestFaultWitnessRestoredUnnoticed: m2 was off when the witness was copied, so the two form a quorum. The return of m1 ends it.
func TestFaultWitnessRestoredUnnoticed(t *testing.T) {
	c := newWitnessCluster(t, 0)
	m1, m2, w := c.storage[0], c.storage[1], c.witness
	c.startHosts()
	cutPower(m2)
	c.verify("the takeover", anyPause)
	w.awaitStatus("One copy since")
	restore := w.backUp()
	m1.run("ashlar volume create later --size 16M")

	c.stopHosts()
	cutPower(m1, w)
	restore()
	w.boot()
	m2.boot()
	w.awaitStatus("I/O waits for disk 1 on m1")

	m1.boot()
	where := m1.awaitOutput("ashlar cluster status --timeout 5s", `(?s)w was restored.*different\s+metadata.*?ashlar\s+recover\s+as\s+root\s+on\s+(m\d)`)
	t.Log(map[string]*machine{"m1": m1, "m2": m2}[where].run("ashlar recover --yes"))
	c.resumeHosts("the recovery")
	m1.awaitOutput("ashlar volume list", `(?m)^later `)
}

// TestFaultRestoredFromBeforeUpgrade: a downgrade sets no etcd member aside. Once the upgrade is finished, a copy from before it is.
// E2E_060_BINARY saves building the release.
func TestFaultRestoredFromBeforeUpgrade(t *testing.T) {
	s := newSite(t)
	release := s.release(previousCommit, "E2E_PREVIOUS_BINARY")
	machines, _ := s.setUpWithTwoPortals(release)
	m1, m3 := machines[0], machines[2]
	restore := m3.backUp()

	c := &installed{t: t, machines: machines}
	c.upgrade("the upgrade", s.current(), "", func() {})
	c.upgrade("the downgrade", release, "", func() {})
	c.upgrade("the second upgrade", s.current(), "", func() {})
	m1.retry("ashlar cluster upgrade finish")
	for _, m := range machines {
		m.retry("grep -q required /var/lib/ashlar/etcd/member/contacts.json")
		m.awaitSetAside(0)
	}

	cutPower(m3)
	restore()
	install(release, m3)
	m3.boot()
	m3.awaitSetAside(1)
	m1.awaitSetAside(0)
}
