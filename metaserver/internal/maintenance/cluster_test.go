package maintenance_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	recoverAfter = 10 * time.Second
	// patience limits each wait.
	patience = 2 * time.Minute
)

// cluster is a real cluster. Its metaserver runs by hand on machine-1.
type cluster struct {
	*testcluster.Cluster
	t   *testing.T
	ctx context.Context
	// machines are machine-2 and so on, each with a chunkserver, a gateway and a supervisor.
	machines []*machine

	mu sync.Mutex
	// stops has the roles of the daemons in the order in which supervisors have stopped them.
	stops []string
}

// test runs f in virtual time, in parallel with other tests.
func test(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	t.Parallel()
	simnet.Test(t, f)
}

func startCluster(t *testing.T, cfg testcluster.Config, rebuildAfter time.Duration) *cluster {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*patience)
	t.Cleanup(cancel)
	cfg.DiskSize = 4 << 30
	cfg.Metaserver = func(m *metaserver.Config) {
		m.CopysetsPerChunkserver = 3
		m.RecoverAfter = rebuildAfter
	}
	c := &cluster{Cluster: testcluster.New(t, cfg), t: t, ctx: ctx}
	c.awaitMemberships()
	return c
}

// awaitMemberships waits until the metaserver has stored the membership of each copyset. Drains ignore it before.
func (c *cluster) awaitMemberships() {
	c.t.Helper()
	c.Await("the memberships", patience, func() error {
		reply, err := c.Admin.ListCopysets(c.ctx, &metav1.ListCopysetsRequest{})
		for _, set := range reply.GetCopysets() {
			if set.GetConfVersion() == 0 {
				return fmt.Errorf("%v", set)
			}
		}
		return err
	})
}

// newCluster returns a healthy cluster with supervised machines.
func newCluster(t *testing.T, machines int) *cluster {
	t.Helper()
	c := startCluster(t, testcluster.Config{Metaservers: 1}, recoverAfter)
	for n := range machines {
		m := &machine{Machine: c.AddMachine(), cluster: c, disk: uint64(n + 1)}
		m.daemons = map[string]*testcluster.Daemon{"chunkserver": c.AddChunkserver(m.Machine).Daemon, "gateway": c.AddGateway(m.Machine).Daemon}
		identity, err := trust.Open(m.IdentityDir, trust.Gateway, nil)
		c.must(err)
		m.client = c.Dial(identity)
		m.boot()
		t.Cleanup(m.endSupervisor)
		c.machines = append(c.machines, m)
	}
	c.AwaitStatus("the copysets", patience, func(s *metav1.ClusterStatusReply) bool { return s.GetHealthy() && s.GetCopysets() > 0 })
	c.awaitMemberships()
	c.awaitReasons(c.machines[0], "")
	return c
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func errorOf[T any](_ T, err error) error { return err }

func says(t *testing.T, got any, want ...string) {
	t.Helper()
	for _, text := range want {
		if !strings.Contains(fmt.Sprint(got), text) {
			t.Errorf("no %q in: %v", text, got)
		}
	}
}

func (c *cluster) status() *metav1.ClusterStatusReply {
	c.t.Helper()
	s, err := c.Status()
	c.must(err)
	return s
}

// failover begins a new term.
func (c *cluster) failover() {
	c.t.Helper()
	c.Metaservers[0].Kill()
	c.Metaservers[0].Start()
	c.Active()
}

// alarms returns the ids of the alarms that people see, except for the one about a new term.
func alarms(s *metav1.ClusterStatusReply) string {
	var ids []string
	for _, a := range s.GetAlarms() {
		if a.GetPartOf() == "" && a.GetId() != "metaserver-young" {
			ids = append(ids, a.GetId())
		}
	}
	return strings.Join(ids, " ")
}

func (c *cluster) awaitAlarms(want string) {
	c.t.Helper()
	c.AwaitStatus("the alarms "+want, patience, func(s *metav1.ClusterStatusReply) bool { return alarms(s) == want })
}

// calm lets time pass, and checks each second that these are the alarms, and that no replica is being replaced.
func (c *cluster) calm(seconds int, want string) {
	c.t.Helper()
	for i := range seconds {
		time.Sleep(time.Second)
		s := c.status()
		if alarms(s) != want || slices.ContainsFunc(s.GetAlarms(), func(a *metav1.Alarm) bool { return a.GetPartOf() != "" }) {
			c.t.Fatalf("after %d s: the alarms are %q, want only %q", i+1, s.GetProblems(), want)
		}
		reply, err := c.Admin.ListCopysets(c.ctx, &metav1.ListCopysetsRequest{})
		c.must(err)
		for _, set := range reply.GetCopysets() {
			if set.GetOperation() != nil {
				c.t.Fatalf("after %d s: a replica is being replaced: %v", i+1, set)
			}
		}
	}
}

// chunkserver returns a chunkserver, or nil if it was removed.
func (c *cluster) chunkserver(id uint64) *metav1.Chunkserver {
	c.t.Helper()
	for _, s := range c.status().GetChunkservers() {
		if s.GetId() == id {
			return s
		}
	}
	return nil
}

// awaitEmpty waits until a chunkserver has no replicas.
func (c *cluster) awaitEmpty(id uint64) {
	c.t.Helper()
	c.AwaitStatus("the replicas to move", patience, func(*metav1.ClusterStatusReply) bool { return c.chunkserver(id).GetCopysets() == 0 })
}

func (c *cluster) drain(request *metav1.DrainChunkserverRequest) error {
	return errorOf(c.Admin.DrainChunkserver(c.ctx, request))
}

// reasons returns the ids of the reasons against stopping a machine.
func (c *cluster) reasons(m *machine) string {
	c.t.Helper()
	reply, err := c.Admin.CheckStop(c.ctx, &metav1.CheckStopRequest{Names: []string{m.Name}})
	c.must(err)
	var ids []string
	for _, r := range reply.GetReasons() {
		ids = append(ids, r.GetId())
	}
	return strings.Join(slices.Compact(ids), " ")
}

func (c *cluster) awaitReasons(m *machine, want string) {
	c.t.Helper()
	c.Await("the reasons against stopping "+m.Name, patience, func() error {
		if got := c.reasons(m); got != want {
			return fmt.Errorf("got %q, want %q", got, want)
		}
		return nil
	})
}

// avoids checks which gateways ALUA reports as not preferred.
func (c *cluster) avoids(want ...string) {
	c.t.Helper()
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	last := c.machines[len(c.machines)-1]
	stream, err := last.client.Node().WatchExports(ctx, &metav1.WatchExportsRequest{Gateway: uint64(len(c.machines)), Level: uint32(level.Newest)})
	c.must(err)
	exports, err := stream.Recv()
	c.must(err)
	var got []string
	for _, g := range exports.GetGateways() {
		if g.GetAvoided() {
			got = append(got, g.GetName())
		}
	}
	if !slices.Equal(got, want) {
		c.t.Errorf("hosts avoid %q, want %q", got, want)
	}
}

// begin starts the maintenance of a machine.
func (c *cluster) begin(name string, seconds uint64) error {
	return errorOf(c.Admin.SetMaintenance(c.ctx, &metav1.SetMaintenanceRequest{Name: name, On: true, Seconds: seconds}))
}
