//go:build e2e

package machines

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

const (
	// takeoverPauseMax is the longest pause of a host at the other gateway when a storage machine loses its power.
	takeoverPauseMax = 8 * time.Second
	// plannedPauseMax is the longest pause for a planned reboot, and for the loss of the witness.
	plannedPauseMax = 3 * time.Second
	// witnessDistance is the delay of a distant witness's link in each direction.
	witnessDistance = 20 * time.Millisecond
)

// slowPoll is for waits that may include the delay after repeated takeovers. Each check costs the hosts CPU time.
var slowPoll = testenv.Poll{Limit: 10 * time.Minute, Every: 2 * time.Second}.Succeeds

// witnessCluster has a pool with two replicas on the machines m1 and m2, and the witness w.
type witnessCluster struct {
	t       *testing.T
	storage [2]*machine
	witness *machine
	// hosts has a multipath host for each storage machine, whose gateway it prefers.
	hosts []*e2e.Workload
}

func newWitnessCluster(t *testing.T, distance time.Duration) *witnessCluster {
	s := newSite(t)
	m1 := s.add("m1").setUp(nil)
	c := &witnessCluster{t: t, storage: [2]*machine{m1, s.add("m2").setUp(m1)}, witness: s.addAt("w", distance)}
	c.witness.witness = true
	m1.refuses("ashlar pool set default --replicas 2", "three zones")
	c.witness.run("ashlar setup --join " + m1.newToken("--roles metaserver"))
	m1.awaitEtcd("m1 m2 w")
	m1.retry("ashlar pool set default --replicas 2")
	c.awaitRedundancy()
	return c
}

// atBothDistances runs a test with the witness on the same switch, and far away.
func atBothDistances(t *testing.T, test func(*testing.T, *witnessCluster)) {
	for name, distance := range map[string]time.Duration{"near": 0, "far": witnessDistance} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newWitnessCluster(t, distance))
		})
	}
}

func (c *witnessCluster) machines() []*machine {
	return []*machine{c.storage[0], c.storage[1], c.witness}
}

// startHosts starts the hosts, whose data is in about half of the copysets.
func (c *witnessCluster) startHosts() {
	c.hosts = multipathHosts(c.storage[:], 32, 1)
	c.verify("the start", anyPause)
}

// awaitRedundancy waits until the cluster is healthy, and either storage machine may stop.
func (c *witnessCluster) awaitRedundancy() {
	c.t.Helper()
	slowPoll(c.t, "a healthy cluster", func() error {
		_, _, err := c.witness.try("ashlar cluster status --check")
		return err
	})
	for _, m := range c.storage {
		c.witness.retry("ashlar machine ok-to-stop " + m.name + " --wait")
	}
}

// awaitUsualPlaces waits for redundancy, and until the witness has the active metaserver and each host uses its own gateway.
func (c *witnessCluster) awaitUsualPlaces() {
	c.t.Helper()
	c.awaitRedundancy()
	slowPoll(c.t, "the active metaserver on the witness, and a host at each gateway", func() error {
		status := c.witness.plannedStatus()
		if _, active := status.work(c.witness.name); !active {
			return errors.New("the witness has a standby")
		}
		for i, h := range c.hosts {
			if at := c.gatewayOf(h); at != c.storage[i] {
				return fmt.Errorf("the host of %s uses %s", c.storage[i].name, at.name)
			}
		}
		return nil
	})
}

// activateWitness kills the other metaservers until that of the witness is active. By themselves, they wait twice as long after
// each of its faults.
func (c *witnessCluster) activateWitness() {
	c.t.Helper()
	c.awaitRedundancy()
	slowPoll(c.t, "the active metaserver on the witness", func() error {
		status := c.witness.plannedStatus()
		for _, m := range c.storage {
			if _, active := status.work(m.name); active {
				m.killDaemon("metaserver")
				return fmt.Errorf("it was on %s", m.name)
			}
		}
		return nil
	})
}

// gatewayOf returns the machine to which a host sends its commands.
func (c *witnessCluster) gatewayOf(h *e2e.Workload) *machine {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), hangGuard)
	defer cancel()
	session, err := h.Client.Session(ctx)
	e2e.Must(c.t, err)
	return c.storage[slices.IndexFunc(c.storage[:], func(m *machine) bool { return m.portal() == session.Portal() })]
}

// pauseLimits has the longest pause that each host may have, or 0 for no limit.
type pauseLimits [2]time.Duration

var anyPause pauseLimits

func atMost(d time.Duration) pauseLimits { return pauseLimits{d, d} }

// forLossOf returns the limits for the loss of a machine. A host at its gateway also has to change its path.
func (c *witnessCluster) forLossOf(m *machine, elsewhere time.Duration) pauseLimits {
	limits := atMost(elsewhere)
	for i, h := range c.hosts {
		if c.gatewayOf(h) == m {
			limits[i] = linkPauseMax
		}
	}
	return limits
}

// verify waits for I/O, and checks all data and the pauses since the last call.
func (c *witnessCluster) verify(phase string, limits pauseLimits) {
	c.t.Helper()
	c.awaitIO(phase)
	var pauses []time.Duration
	for i, h := range c.hosts {
		stopped := time.Now()
		h.Stop()
		if time.Since(stopped) >= load.CommandTimeout {
			c.t.Errorf("%s: a command of host %d does not end", phase, i+1)
		}
		report := h.Check(phase, limits[i])
		pauses = append(pauses, report.Latency.Max().Round(10*time.Millisecond))
		h.Verify(phase)
		h.Begin((*load.Load).Run)
	}
	c.t.Logf("%s: the hosts paused for %v, with the limits %v", phase, pauses, limits)
}

// awaitIO waits until each host has completed further operations.
func (c *witnessCluster) awaitIO(phase string) {
	c.t.Helper()
	before := c.operations()
	eventually(c.t, "I/O after "+phase, func() error {
		if now := c.operations(); min(now[0]-before[0], now[1]-before[1]) < 50 {
			return fmt.Errorf("the hosts have completed %d operations, and had %d", now, before)
		}
		return nil
	})
}

func (c *witnessCluster) operations() [2]int64 {
	return [2]int64{c.hosts[0].Load.Done(), c.hosts[1].Load.Done()}
}

// twoCopies is the state of a copyset with two replicas.
type twoCopies struct {
	// Current has the chunkservers with all writes.
	Current   []uint64
	Takeovers int
}

func (m *machine) twoCopies() (all []twoCopies) {
	m.t.Helper()
	var copysets []struct {
		TwoCopies twoCopies `json:"two_copies"`
	}
	m.runJSON("ashlar copyset list", &copysets)
	for _, c := range copysets {
		all = append(all, c.TwoCopies)
	}
	return all
}

// countTakeovers returns a function that returns the most takeovers that a copyset has had since.
func (m *machine) countTakeovers() func() int {
	before := m.twoCopies()
	return func() (most int) {
		for i, c := range m.twoCopies() {
			most = max(most, c.Takeovers-before[i].Takeovers)
		}
		return most
	}
}

// moveEtcdLeader makes a machine's member the leader of etcd. No command does that, so it uses the members' local sockets.
func (c *witnessCluster) moveEtcdLeader(to *machine) {
	c.t.Helper()
	eventually(c.t, "etcd's leader on "+to.name, func() error {
		ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Second)
		defer cancel()
		var leader *clientv3.Client
		var heir uint64
		for _, m := range c.machines() {
			socket := "unix://" + m.path("/var/lib/ashlar/etcd/run/socket")
			client, err := clientv3.New(clientv3.Config{Endpoints: []string{socket}, Logger: zap.NewNop()})
			e2e.Must(c.t, err)
			defer client.Close()
			status, err := client.Status(ctx, socket)
			if err != nil {
				return err
			}
			if m == to {
				heir = status.Header.GetMemberId()
			}
			if status.Leader == status.Header.GetMemberId() {
				leader = client
			}
		}
		if leader == nil {
			return errors.New("etcd has no leader")
		}
		_, err := leader.MoveLeader(ctx, heir)
		return err
	})
}
