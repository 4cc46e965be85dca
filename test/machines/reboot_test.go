//go:build e2e

package machines

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
)

const (
	// rebootRate is the host's number of writes per second, and rebootDepth the most that it has in flight.
	rebootRate, rebootDepth = 300, 30
	// copyGuard bounds the steps that may have to move all data.
	copyGuard = 30 * time.Minute
	// checkpointGuard is longer than the default of checkpoint-every, and the checkpoint itself.
	checkpointGuard = 40 * time.Second
	// redundancyPoll is the interval at which the test checks for full redundancy.
	redundancyPoll = 500 * time.Millisecond
)

// rebootCluster is a cluster of three machines that are rebooted under load.
type rebootCluster struct {
	t        *testing.T
	machines []*machine
	// data is the size of the large volume in bytes (E2E_MIB).
	data int64
	// outage is how long a machine stays off (E2E_SECONDS).
	outage time.Duration
}

// catchUp is what one reboot has cost.
type catchUp struct {
	// missed is what the host wrote while the machine was off, and meanwhile what it wrote from the boot until full
	// redundancy, in bytes.
	missed, meanwhile int64
	// received is all that the machine's network interface received from the boot until full redundancy, in bytes.
	received int64
	// took is the time from the boot until full redundancy.
	took time.Duration
}

// cost returns the received bytes without the writes that the machine would have received anyway.
func (c catchUp) cost() int64 { return c.received - c.meanwhile }

func mib(bytes int64) float64 { return float64(bytes) / (1 << 20) }

// TestFaultReboots reboots three machines in turn (E2E_REBOOTS), with the steps of docs/tasks/reboot-a-machine.md,
// while a host writes random blocks of a full volume. It measures the catch-up for docs/reference/measurements.md.
func TestFaultReboots(t *testing.T) {
	c := newRebootCluster(t)
	host := c.startHost("vm-1", c.data)
	for i := range e2e.Number(t, "E2E_REBOOTS", 3) {
		if got := c.reboot(i, host); got.cost() > 2*got.missed {
			t.Errorf("the catch-up took %.1f MiB, more than twice the missed %.1f MiB", mib(got.cost()), mib(got.missed))
		}
	}
	c.verifyHost(host)
	c.machines[0].verifyReplicas(3)
}

// TestFaultRebootBeyondLog reboots a machine for which no log is retained. The host changes every leaf of a small
// volume, and nothing of a large one in the same copysets.
func TestFaultRebootBeyondLog(t *testing.T) {
	const changed = 256 << 20
	c := newRebootCluster(t)
	for _, m := range c.machines {
		m.override("chunkserver", "retain-log-bytes: 0")
		m.awaitCluster(c.machines...)
	}
	idle := c.startHost("vm-1", c.data)
	idle.Stop()
	time.Sleep(checkpointGuard) // a raft snapshot also has what was written after the receiver's last checkpoint
	busy := c.startHost("vm-2", changed)
	got := c.reboot(0, busy)
	if got.cost() > changed+c.data/1000 {
		t.Errorf("the catch-up took %.1f MiB, more than the changed %.1f MiB and 0.1 %% of the data", mib(got.cost()), mib(changed))
	}
	if got.received < changed {
		t.Error("the outage did not exceed the log")
	}
	c.verifyHost(busy)
	c.verifyHost(idle)
	c.machines[0].verifyReplicas(3)
}

// newRebootCluster sets up three machines with E2E_COPYSETS copysets. With the default, each misses as many writes in
// two minutes as each of the usual 100 does in ten. Setup always creates the usual number, so its pool is deleted again.
func newRebootCluster(t *testing.T) *rebootCluster {
	s := newSite(t)
	s.withoutProxy = true // E2E_BINARY may be an earlier release, for comparison
	setting := fmt.Sprint("copysets-per-chunkserver: ", e2e.Number(t, "E2E_COPYSETS", 20))
	m1 := s.add("m1")
	m1.run("mkdir /srv/temporary && ashlar setup --disk /srv/temporary --pool temporary")
	m1.run("ashlar disk remove /srv/temporary --force")
	m1.retry("ashlar pool delete temporary --force")
	m1.override("metaserver", setting)
	m1.retry("ashlar disk add /srv/d1")
	c := &rebootCluster{
		t:        t,
		machines: []*machine{m1, s.add("m2").setUp(m1), s.add("m3").setUp(m1)},
		data:     int64(e2e.Number(t, "E2E_MIB", 8192)) << 20,
		outage:   e2e.Seconds(t, 120),
	}
	for _, m := range c.machines[1:] {
		m.override("metaserver", setting)
	}
	m1.awaitCluster(c.machines...)
	return c
}

// override adds keys to the configuration of a daemon, and waits until it has been stopped for its restart.
func (m *machine) override(role, keys string) {
	m.t.Helper()
	old := m.processOf(role)
	m.run(`f=/etc/ashlar/machine.yaml; grep -q ^overrides: $f || echo overrides: >>$f; echo '  ` + role + `: {` + keys + `}' >>$f; sync -f /etc`)
	m.retry("! test -e /proc/" + old)
}

// startHost creates and fills a volume, and starts a multipath host that overwrites random blocks of it.
func (c *rebootCluster) startHost(volume string, size int64) *e2e.Workload {
	admin := c.machines[0]
	name := "iqn.2026-12.com.example:" + volume
	var binding struct {
		Target  string
		Portals []string
	}
	admin.run(fmt.Sprintf("ashlar volume create %s --size %d --timeout 3m", volume, size))
	admin.runJSON("ashlar volume bind "+volume+" --no-chap --to "+name, &binding)
	client := load.NewMultipathClient(name, binding.Target, binding.Portals...)
	c.t.Cleanup(client.Close)
	cfg := load.Config{Blocks: uint64(size / load.BlockLen), Depth: rebootDepth, MaxBlocks: 1, Seed: 1, Period: time.Second * rebootDepth / rebootRate}
	host := &e2e.Workload{T: c.t, Client: client, Load: load.New(client, cfg), Aborts: true}
	ctx, cancel := context.WithTimeout(c.t.Context(), copyGuard)
	defer cancel()
	e2e.Must(c.t, host.Load.Fill(ctx))
	host.Begin((*load.Load).Run)
	c.t.Cleanup(host.Stop)
	host.Flow(rebootRate)
	e2e.Must(c.t, admin.awaitRedundancy(ctx))
	host.Check(volume+" is full", 0)
	return host
}

// reboot reboots machine number i, counted round the cluster, and returns when the next one may be stopped.
func (c *rebootCluster) reboot(i int, host *e2e.Workload) catchUp {
	m := c.machines[i%3]
	next := c.machines[(i+1)%3]
	admin := c.machines[(i+2)%3]
	written := func() int64 { return host.Load.Done() * load.BlockLen }

	admin.run("ashlar machine ok-to-stop " + m.name + " --wait")
	admin.retry("ashlar machine maintenance " + m.name + " on --for 1h")
	peers := admin.peers()
	m.powerOff()
	atStop := written()
	time.Sleep(c.outage)
	atBoot := written()
	booted := time.Now()
	m.boot()

	ctx, cancel := context.WithTimeout(c.t.Context(), copyGuard)
	defer cancel()
	got := catchUp{missed: atBoot - atStop}
	measured := make(chan error, 1)
	go func() {
		err := admin.awaitRedundancy(ctx)
		got.took = time.Since(booted)
		got.meanwhile = written() - atBoot
		if err == nil {
			got.received, err = m.receivedBytes()
		}
		measured <- err
	}()
	admin.retry("ashlar machine list | grep '^" + m.name + " .* up '")
	admin.run("ashlar machine maintenance " + m.name + " off")
	if out, err := admin.command(ctx, "ashlar machine ok-to-stop "+next.name+" --wait").CombinedOutput(); err != nil {
		c.t.Fatalf("ok-to-stop: %v: %s", err, out)
	}
	stoppable := time.Since(booted)
	e2e.Must(c.t, <-measured)

	loadAverage, err := os.ReadFile("/proc/loadavg")
	e2e.Must(c.t, err)
	c.t.Logf("%s missed %.1f MiB, and received %.1f MiB besides %.1f MiB of new writes: %.2f times as much", m.name,
		mib(got.missed), mib(got.cost()), mib(got.meanwhile), float64(got.cost())/float64(got.missed))
	c.t.Logf("%s: full redundancy after %.1f s, ok-to-stop after %.1f s, load average %s", m.name,
		got.took.Seconds(), stoppable.Seconds(), strings.Fields(string(loadAverage))[0])
	host.Check("the reboot of "+m.name, 0)
	if now := admin.peers(); now != peers {
		c.t.Errorf("replicas were rebuilt: the peers are\n%s, and were\n%s", now, peers)
	}
	return got
}

// awaitRedundancy waits until each copyset has three replicas with all that was committed at the check before. Under
// load, a replica may always lack the very last entries.
func (m *machine) awaitRedundancy(ctx context.Context) error {
	committed := map[uint64]uint64{}
	for {
		out, _, err := m.try("ashlar copyset list -o json")
		if err != nil {
			return err
		}
		var copysets []struct {
			ID, Commit uint64
			Peers      []struct{ Match uint64 }
		}
		if err := json.Unmarshal([]byte(out), &copysets); err != nil {
			return err
		}
		behind := 0
		for _, c := range copysets {
			for _, p := range c.Peers {
				if committed[c.ID] == 0 || p.Match < committed[c.ID] {
					behind++
				}
			}
			committed[c.ID] = max(committed[c.ID], c.Commit)
		}
		if behind == 0 {
			return nil
		}
		if err := wait.Sleep(ctx, redundancyPoll); err != nil {
			return fmt.Errorf("%d replicas are behind: %w", behind, err)
		}
	}
}

// receivedBytes returns the kernel's count of the bytes that the machine has received since its boot.
func (m *machine) receivedBytes() (int64, error) {
	out, _, err := m.try("ip -json -stats link show eth0")
	if err != nil {
		return 0, err
	}
	var links [1]struct {
		Stats64 struct{ Rx struct{ Bytes int64 } }
	}
	err = json.Unmarshal([]byte(out), &links)
	return links[0].Stats64.Rx.Bytes, err
}

// verifyHost stops a host, and checks all blocks of its volume.
func (c *rebootCluster) verifyHost(host *e2e.Workload) {
	host.Stop()
	ctx, cancel := context.WithTimeout(c.t.Context(), copyGuard)
	defer cancel()
	e2e.Must(c.t, host.Load.Verify(ctx))
	host.Check("all data", 0)
}

// verifyReplicas checks that each copyset has so many equal replicas.
func (m *machine) verifyReplicas(replicas int) {
	var copysets []struct{ ID uint64 }
	m.runJSON("ashlar copyset list", &copysets)
	for _, copyset := range copysets {
		var result struct {
			Equal    bool
			Replicas []struct{ Digest string }
		}
		m.runJSON(fmt.Sprint("ashlar copyset verify ", copyset.ID), &result)
		if !result.Equal || len(result.Replicas) != replicas {
			m.t.Errorf("copyset %d: %+v", copyset.ID, result)
		}
	}
	m.t.Logf("compared the replicas of %d copysets", len(copysets))
}
