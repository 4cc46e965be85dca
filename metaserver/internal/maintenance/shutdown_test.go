package maintenance_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/metaserver/internal/maintenance"
)

var phases = []string{maintenance.Gateways, maintenance.Chunkservers, maintenance.Metaservers}

// orderShutdown begins a shutdown. The next start waits for the machines for some seconds.
func (c *cluster) orderShutdown(seconds uint64) {
	c.t.Helper()
	c.must(errorOf(c.Admin.ShutdownCluster(c.ctx, &metav1.ShutdownClusterRequest{StartSeconds: seconds})))
}

func (c *cluster) cancelShutdown() {
	c.t.Helper()
	c.must(errorOf(c.Admin.ShutdownCluster(c.ctx, &metav1.ShutdownClusterRequest{Cancel: true})))
}

// calmUntil lets a shutdown proceed without other alarms, until a condition holds.
func (c *cluster) calmUntil(done func() bool) {
	c.t.Helper()
	for began := time.Now(); !done(); c.calm(1, "cluster-shutdown") {
		if time.Since(began) > patience {
			c.t.Fatalf("the shutdown hangs: %v", c.status().GetShutdown())
		}
	}
}

// awaitPhase waits until a shutdown has reached a phase.
func (c *cluster) awaitPhase(phase string) {
	c.t.Helper()
	c.calmUntil(func() bool {
		return slices.Index(phases, c.status().GetShutdown().GetPhase()) >= slices.Index(phases, phase)
	})
}

// finishShutdown waits for the supervisors, stops the metaserver, and starts it again a long time later.
func (c *cluster) finishShutdown() {
	c.t.Helper()
	c.calmUntil(func() bool {
		return !slices.ContainsFunc(c.machines, func(m *machine) bool { return !m.halted.Load() })
	})
	if got := c.takeStops(); !slices.Equal(got, roles) {
		c.t.Fatalf("the daemons stop in the order %q", got)
	}
	for _, m := range c.machines {
		m.endSupervisor()
	}
	c.Metaservers[0].Stop()
	c.Etcd.Stop()
	time.Sleep(2 * patience)
	c.Etcd.Start()
	c.failover()
}

func (c *cluster) awaitStart() {
	c.t.Helper()
	c.AwaitStatus("the start", patience, func(s *metav1.ClusterStatusReply) bool { return s.GetHealthy() && s.GetShutdown() == nil })
}

// A host is logged in, the metaserver is killed in each phase, and the command is repeated.
func TestShutdownWithFailovers(t *testing.T) {
	testenv.Slow(t)
	test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.CreateVolume("db", 1<<30)
		host := c.Attach("db")
		want := slices.Repeat([]byte("data"), 1024)
		c.must(errorOf(host.WriteAt(want, 0)))
		says(t, errorOf(c.Admin.ShutdownCluster(c.ctx, &metav1.ShutdownClusterRequest{})), "hosts are logged in", "host-1")
		host.Logout()

		c.orderShutdown(60)
		for _, phase := range phases {
			c.awaitPhase(phase)
			c.failover()
			c.orderShutdown(60)
		}
		c.finishShutdown()
		for _, m := range c.machines {
			m.boot()
		}
		c.awaitStart()
		got := make([]byte, len(want))
		c.must(errorOf(host.ReadAt(got, 0)))
		if !slices.Equal(got, want) {
			t.Error("the volume has other data")
		}
	})
}

// startWithoutLast shuts a cluster down, and starts all machines but the last, which it returns.
func (c *cluster) startWithoutLast(seconds uint64) *machine {
	c.t.Helper()
	c.orderShutdown(seconds)
	c.finishShutdown()
	last := len(c.machines) - 1
	for _, m := range c.machines[:last] {
		m.boot()
	}
	c.awaitAlarms("cluster-starting")
	return c.machines[last]
}

func TestStaggeredStart(t *testing.T) {
	testenv.Slow(t)
	test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		late := c.startWithoutLast(60)
		c.calm(16, "cluster-starting")
		c.failover()
		c.calm(16, "cluster-starting")
		says(t, c.status().GetProblems(), "waiting for "+late.Name+", and")
		late.boot()
		c.awaitStart()
		c.calm(3, "")
	})
}

func TestMachineNeverReturns(t *testing.T) {
	testenv.Slow(t)
	test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		late := c.startWithoutLast(25)
		c.calm(22, "cluster-starting")
		c.awaitEmpty(late.disk)
		c.awaitAlarms("machine-down")
		if stops := c.takeStops(); len(stops) > 0 {
			t.Errorf("stopped since the start: %q", stops)
		}
	})
}

// A machine that has come back and then fails is not what the start is waiting for.
func TestFailureAfterStart(t *testing.T) {
	testenv.Slow(t)
	test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		late := c.startWithoutLast(3600)
		c.calm(7, "cluster-starting")
		c.machines[0].powerOff()
		c.AwaitAlarm("machine-down", patience)
		says(t, c.status().GetProblems(), "Machine "+c.machines[0].Name+" is down", "waiting for "+late.Name+", and")
		c.cancelShutdown()
		says(t, c.status().GetProblems(), "Machine "+late.Name+" is down")
	})
}

func TestShutdownEndsEarly(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	for name, end := range map[string]func(*cluster){
		"canceled":  (*cluster).cancelShutdown,
		"restarted": func(c *cluster) { c.machines[1].boot() },
	} {
		t.Run(name, func(t *testing.T) {
			test(t, func(t *testing.T) {
				c := newCluster(t, 3)
				for _, phase := range phases {
					c.orderShutdown(3600)
					c.awaitPhase(phase)
					time.Sleep(time.Second)
					says(t, c.begin(c.machines[0].Name, 0), "shutting down")
					end(c)
					c.failover()
					c.awaitStart() // which needs all daemons
					c.calm(2, "")
				}
			})
		})
	}
}

func TestShutdownWaitsForDaemonsStartedByHand(t *testing.T) {
	testenv.Slow(t)
	test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		m := c.machines[2]
		m.endSupervisor()
		time.Sleep(7 * time.Second)
		plan, err := c.Admin.ShutdownCluster(c.ctx, &metav1.ShutdownClusterRequest{Check: true})
		if len(plan.GetMachines()) != 2 || len(plan.GetByHand()) != 3 || plan.GetShutdown() != nil {
			t.Errorf("the plan is %v: %v", plan, err)
		}
		c.orderShutdown(120)
		for i, name := range []string{"gateway gateway-3", fmt.Sprint("chunkserver ", m.disk), "metaserver meta-1"} {
			c.awaitPhase(phases[i])
			if phases[i] != maintenance.Metaservers {
				c.calm(8, "cluster-shutdown")
			}
			if s := c.status().GetShutdown(); s.GetPhase() != phases[i] || !slices.Equal(s.GetByHand(), []string{name}) {
				t.Fatalf("want a wait for %s, got %v", name, s)
			}
			if i < len(roles) {
				m.daemons[roles[i]].Stop()
			}
		}
		m.PowerOn() // the start of a chunkserver ends the shutdown
		c.awaitStart()

		c.orderShutdown(10)
		c.calm(9, "cluster-shutdown")
		c.awaitStart() // an abandoned shutdown ends
	})
}
