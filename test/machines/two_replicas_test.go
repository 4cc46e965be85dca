//go:build e2e

package machines

import (
	"fmt"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/scripts/e2e/load"
)

// witnessCluster has a pool with two replicas on the machines m1 and m2, and the witness w.
type witnessCluster struct {
	t       *testing.T
	storage [2]*machine
	witness *machine
	host    *e2e.Workload
}

func newWitnessCluster(t *testing.T) *witnessCluster {
	s := newSite(t)
	m1 := s.add("m1").setUp(nil)
	c := &witnessCluster{t: t, storage: [2]*machine{m1, s.add("m2").setUp(m1)}, witness: s.add("w")}
	c.witness.witness = true
	m1.refuses("ashlar pool set default --replicas 2", "three zones")
	c.witness.run("ashlar setup --join " + m1.newToken("--roles metaserver"))
	m1.awaitEtcd("m1 m2 w")
	m1.retry("ashlar pool set default --replicas 2")
	c.awaitRedundancy()
	return c
}

// awaitRedundancy waits until the cluster is healthy, and either storage machine may stop.
func (c *witnessCluster) awaitRedundancy() {
	c.t.Helper()
	c.witness.awaitHealthy()
	for _, m := range c.storage {
		c.witness.retry("ashlar machine ok-to-stop " + m.name + " --wait")
	}
}

// startHost starts a multipath host with a verified load.
func (c *witnessCluster) startHost() {
	const name = "iqn.2026-12.com.example:vm-1"
	var binding struct {
		Target  string
		Portals []string
	}
	c.witness.run("ashlar volume create vm-1 --size 1G --chunk-size 1M --timeout 3m") // the host's region is in most copysets
	c.witness.runJSON("ashlar volume bind vm-1 --to "+name, &binding)
	cfg := e2e.MixedLoad
	cfg.ChunkBlocks = 1 << 20 / load.BlockLen
	cfg.Pause = 40 * time.Millisecond
	c.host = e2e.StartLoadOn(c.t, load.NewMultipathClient(name, binding.Target, binding.Portals...), cfg)
	c.host.Aborts = true
	c.verify("the start")
}

// verify waits for I/O, checks all data, and returns the longest operation since the last call.
func (c *witnessCluster) verify(phase string) time.Duration {
	c.t.Helper()
	goal := c.host.Load.Done() + 200
	eventually(c.t, "I/O after "+phase, func() error {
		if done := c.host.Load.Done(); done < goal {
			return fmt.Errorf("%d of %d operations", done, goal)
		}
		return nil
	})
	c.host.Stop()
	report := c.host.Check(phase, 0)
	c.host.Verify(phase)
	c.host.Begin((*load.Load).Run)
	return report.Latency.Max().Round(10 * time.Millisecond)
}

// TestFaultTwoReplicas reboots the storage machines alternately (E2E_REBOOTS), and then cuts the power of each machine. Half of
// the reboots begin with a maintenance.
func TestFaultTwoReplicas(t *testing.T) {
	c := newWitnessCluster(t)
	c.startHost()
	w := c.witness
	peers := w.peers()
	pauses := map[string][]time.Duration{}
	measure := func(kind string, m *machine) { pauses[kind] = append(pauses[kind], c.verify(kind+" of "+m.name)) }
	for i := range e2e.Number(t, "E2E_REBOOTS", 20) {
		m, other := c.storage[i%2], c.storage[1-i%2]
		kind := "a plain stop"
		if i%4 < 2 {
			kind = "a stop in maintenance"
			w.retry("ashlar machine maintenance " + m.name + " on")
		}
		m.powerOff()
		measure(kind, m)
		w.retry("ashlar cluster status")
		if out, _, err := w.try("ashlar machine ok-to-stop " + other.name); err == nil {
			t.Fatalf("%s may stop while %s is off: %s", other.name, m.name, out)
		}
		m.boot()
		w.retry("ashlar machine list | grep '^" + m.name + " .* up '")
		w.retry("ashlar machine maintenance " + m.name + " off")
		w.retry("ashlar machine ok-to-stop " + other.name + " --wait")
		measure("the return", m)
	}
	for _, m := range []*machine{c.storage[0], c.storage[1], w} {
		c.awaitRedundancy()
		cutPower(m)
		measure("a power cut", m)
		m.boot()
	}
	c.awaitRedundancy()
	c.verify("the end")
	for kind, all := range pauses {
		t.Logf("the longest pauses after %s: %v", kind, all)
	}
	if now := w.peers(); now != peers {
		t.Errorf("replicas were rebuilt: the peers are\n%s, and were\n%s", now, peers)
	}
	w.verifyReplicas(2)
}

// TestFaultTwoReplicasUpgrade: hosts with a single path stay logged in through a rolling upgrade.
func TestFaultTwoReplicasUpgrade(t *testing.T) {
	c := newWitnessCluster(t)
	running := withHosts(c.storage[:]...)
	running.machines = append(running.machines, c.witness)
	running.upgrade("the upgrade", c.witness.site.variant("x"), "", func() {})
	c.awaitRedundancy()
	c.witness.verifyReplicas(2)
}

// TestFaultTwoReplicasRecovery: the survivor of a takeover restarts while both other machines are off, and waits for "ashlar recover".
func TestFaultTwoReplicasRecovery(t *testing.T) {
	c := newWitnessCluster(t)
	c.startHost()
	survivor, outdated := c.storage[0], c.storage[1]
	cutPower(outdated)
	c.verify("the takeover")
	cutPower(c.witness, survivor)
	survivor.boot()
	survivor.awaitOutput("ashlar cluster status --timeout 5s", `(?s)no quorum.*ashlar\s+recover`)
	t.Log(survivor.run("ashlar recover --yes"))
	c.verify("the recovery")

	outdated.boot()
	c.witness.boot()
	survivor.awaitEtcd("m1 m2 w")
	c.awaitRedundancy()
	cutPower(survivor)
	c.verify("the loss of the former survivor")
}
