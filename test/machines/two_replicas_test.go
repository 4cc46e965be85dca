//go:build e2e

package machines

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// TestFaultTwoReplicasReboots reboots the storage machines alternately (E2E_REBOOTS), each as soon as it may stop, and then the
// witness. Half of the reboots are planned with a maintenance, and the others only stop the service.
func TestFaultTwoReplicasReboots(t *testing.T) {
	atBothDistances(t, func(t *testing.T, c *witnessCluster) {
		c.startHosts()
		w := c.witness
		peers := w.peers()
		for i := range e2e.Number(t, "E2E_REBOOTS", 20) {
			m, other := c.storage[i%2], c.storage[1-i%2]
			if i%4 < 2 {
				w.retry("ashlar machine maintenance " + m.name + " on")
				m.powerOff()
				c.verify("the planned stop of "+m.name, atMost(plannedPauseMax))
			} else {
				limits := c.forLossOf(m, plannedPauseMax)
				m.powerOff()
				c.verify("the plain stop of "+m.name, limits)
			}
			w.refuses("ashlar machine ok-to-stop "+other.name+" >&2", m.name)
			w.refuses("ashlar machine maintenance "+other.name+" on", m.name)
			m.returnFromReboot(w)
			w.retry("ashlar machine ok-to-stop " + other.name + " --wait")
			if slices.ContainsFunc(w.twoCopies(), func(c twoCopies) bool { return len(c.Current) < 2 }) {
				t.Fatalf("%s may stop although %s is not current", other.name, m.name)
			}
			c.verify("the return of "+m.name, atMost(plannedPauseMax))
		}

		c.awaitUsualPlaces()
		c.storage[0].retry("ashlar machine maintenance w on")
		w.powerOff()
		w.returnFromReboot(c.storage[0])
		c.awaitUsualPlaces()
		c.verify("the planned reboot of w", atMost(plannedPauseMax))
		c.checkReplicas(peers)
	})
}

// returnFromReboot boots the machine, and ends its maintenance.
func (m *machine) returnFromReboot(admin *machine) {
	m.t.Helper()
	m.boot()
	admin.retry("ashlar machine list | grep '^" + m.name + " .* up '")
	admin.retry("ashlar machine maintenance " + m.name + " off")
}

// checkReplicas checks that no replica was rebuilt, and that those of each copyset are equal.
func (c *witnessCluster) checkReplicas(peers string) {
	c.t.Helper()
	if now := c.witness.peers(); now != peers {
		c.t.Errorf("replicas were rebuilt: the peers are\n%s, and were\n%s", now, peers)
	}
	c.storage[0].verifyReplicas(2)
}

// TestFaultTwoReplicasPower cuts the power of each machine, for each place of etcd's leader.
func TestFaultTwoReplicasPower(t *testing.T) {
	atBothDistances(t, func(t *testing.T, c *witnessCluster) {
		c.startHosts()
		peers := c.witness.peers()
		c.awaitUsualPlaces()
		for _, leader := range c.machines() {
			for _, m := range c.machines() {
				c.moveEtcdLeader(leader)
				c.awaitIO("the move of etcd's leader")
				limits := c.forLossOf(m, takeoverPauseMax)
				if m == c.witness {
					limits = atMost(plannedPauseMax)
				}
				cutPower(m)
				if m == c.witness {
					c.storage[0].awaitEtcd("m1 m2 w (down)") // another metaserver has become active
				}
				c.verify(fmt.Sprintf("the power cut of %s with etcd's leader on %s", m.name, leader.name), limits)
				m.boot()
				c.awaitUsualPlaces()
				c.verify("the return of "+m.name, atMost(plannedPauseMax))
			}
		}
		c.checkReplicas(peers)
	})
}

// TestFaultTwoReplicasLinks has the faults of TestFaultLinks between the storage machines, between one of them and the witness,
// and on the port of one of them. The storage machines take turns.
func TestFaultTwoReplicasLinks(t *testing.T) {
	testenv.Need(t, testenv.Root, "nft", "tc")
	for _, where := range []string{"storage", "witness", "port"} {
		t.Run(where, func(t *testing.T) {
			t.Parallel()
			atBothDistances(t, func(t *testing.T, c *witnessCluster) { c.breakLinks(where) })
		})
	}
}

func (c *witnessCluster) breakLinks(where string) {
	w := c.witness
	c.startHosts()
	w.site.useJumboFrames(c.machines())
	peers := w.peers()
	c.awaitUsualPlaces()
	for i, f := range linkFaults {
		if w.distance > 0 {
			i++ // so each storage machine gets each fault
		}
		m, other := c.storage[i%2], c.storage[1-i%2]
		link := map[string]*brokenLink{
			"storage": {machine: m, others: []*machine{other}},
			"witness": {machine: m, others: []*machine{w}},
			"port":    {machine: m, others: []*machine{other, w}, hosts: true},
		}[where]
		limit := linkPauseMax
		if f.name == "loss-30" && where != "witness" {
			limit = lossyPauseMax
		}
		allowed := 1
		if f.name == "slow" || where == "witness" { // the load saturates the slow link
			allowed = 0
		}

		takeovers := w.countTakeovers()
		end := f.begin(link)
		time.Sleep(linkFaultTime)
		checkStatus(other, f.name)
		end()
		if where == "witness" {
			c.activateWitness()
		}
		c.awaitUsualPlaces()
		n := takeovers()
		c.verify(fmt.Sprintf("%s at %s, with %d takeovers", f.name, m.name, n), atMost(limit))
		if n > allowed {
			c.t.Errorf("%s: a copyset had %d takeovers, want at most %d", f.name, n, allowed)
		}
	}
	c.checkReplicas(peers)
}

// TestFaultTwoReplicasPortDown: a port that is down for 2 s causes no takeover.
func TestFaultTwoReplicasPortDown(t *testing.T) {
	atBothDistances(t, func(t *testing.T, c *witnessCluster) {
		c.startHosts()
		for _, m := range slices.Repeat(c.machines(), 2) {
			c.awaitUsualPlaces()
			takeovers := c.witness.countTakeovers()
			system(t, "ip", "link", "set", m.link, "down")
			time.Sleep(2 * time.Second)
			system(t, "ip", "link", "set", m.link, "up")
			time.Sleep(takeoverPauseMax)
			c.verify("the port of "+m.name, atMost(linkPauseMax))
			if takeovers() > 0 {
				t.Errorf("the port of %s has caused a takeover", m.name)
			}
		}
	})
}

// TestFaultTwoReplicasUpgrade: hosts with a single path stay logged in through a rolling upgrade, and others hardly pause.
func TestFaultTwoReplicasUpgrade(t *testing.T) {
	atBothDistances(t, func(t *testing.T, c *witnessCluster) {
		c.startHosts()
		peers := c.witness.peers()
		c.awaitUsualPlaces()
		running := withHosts(c.storage[:]...)
		running.machines = c.machines()
		running.upgrade("the upgrade", c.witness.site.variant("x"), "", func() {})
		for _, h := range running.hosts {
			h.detach() // otherwise no machine may stop
		}
		c.awaitUsualPlaces()
		c.verify("the upgrade", atMost(plannedPauseMax))
		c.checkReplicas(peers)
	})
}

// TestFaultTwoReplicasBlackout cuts the power of all machines. Any two resume without a command, unless neither is current.
func TestFaultTwoReplicasBlackout(t *testing.T) {
	c := newWitnessCluster(t, 0)
	c.startHosts()
	m1, m2, w := c.storage[0], c.storage[1], c.witness
	peers := w.peers()
	bootOnly := func(a, b *machine) {
		cutPower(slices.DeleteFunc(c.machines(), func(m *machine) bool { return m.init == nil })...)
		a.boot()
		b.boot()
	}
	resume := func(a, b *machine, state string) {
		bootOnly(a, b)
		c.verify(fmt.Sprintf("the boot of %s and %s with %s", a.name, b.name, state), anyPause)
	}
	restore := func(third *machine) {
		third.boot()
		c.awaitRedundancy()
	}

	resume(m1, m2, "both replicas current")
	restore(w)
	resume(m2, w, "both replicas current")
	restore(m1)
	resume(m1, w, "both replicas current")
	resume(m1, w, "m2 outdated")

	bootOnly(m2, w)
	before := c.operations()
	w.awaitStatus("I/O waits for disk 1 on m1", "would lose the writes since")
	time.Sleep(linkPauseMax)
	if now := c.operations(); now != before {
		t.Errorf("the outdated replicas serve: the hosts have completed %d operations, and had %d", now, before)
	}
	resume(m1, m2, "m2 outdated")
	restore(w)
	c.verify("the end", anyPause)
	c.checkReplicas(peers)
}

// TestFaultTwoReplicasRecovery: the survivor of a takeover restarts while both other machines are off, and waits for "ashlar recover".
func TestFaultTwoReplicasRecovery(t *testing.T) {
	c := newWitnessCluster(t, 0)
	c.startHosts()
	survivor, outdated := c.storage[0], c.storage[1]
	cutPower(outdated)
	c.verify("the takeover", anyPause)
	cutPower(c.witness, survivor)
	survivor.boot()
	survivor.awaitOutput("ashlar cluster status --timeout 5s", `(?s)no quorum.*ashlar\s+recover`)
	t.Log(survivor.run("ashlar recover --yes"))
	c.verify("the recovery", anyPause)

	outdated.boot()
	c.witness.boot()
	survivor.awaitEtcd("m1 m2 w")
	c.awaitRedundancy()
	cutPower(survivor)
	c.verify("the loss of the former survivor", anyPause)
}

// TestFaultTwoReplicasSalvage: a machine and the witness are lost. The recovery and the short status name the salvage that is left.
func TestFaultTwoReplicasSalvage(t *testing.T) {
	c := newWitnessCluster(t, 0)
	survivor := c.storage[1]
	survivor.run("ashlar volume create db --size 64M")
	cutPower(c.witness, c.storage[0])
	survivor.awaitOutput("ashlar cluster status --timeout 5s", `(?s)no quorum.*ashlar\s+recover`)
	if out := survivor.run("ashlar recover --yes"); !strings.Contains(out, "I/O still waits") || !strings.Contains(out, "ashlar cluster salvage --lost 1") {
		t.Errorf("the recovery prints:\n%s", out)
	}
	survivor.awaitOutput("ashlar status", `(?s)only a salvage resumes I/O.*Ok to stop: +no machine now \(ashlar machine ok-to-stop m2`)
	survivor.run("ashlar cluster salvage --lost 1 --apply --yes")
}
