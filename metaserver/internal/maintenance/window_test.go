package maintenance_test

import (
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/metaserver/internal/stopcheck"
)

func TestMaintenanceSuspendsRebuildsUntilItExpires(t *testing.T) {
	testenv.Slow(t)
	test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		m := c.machines[0]
		other := c.machines[1]
		c.awaitReasons(other, "")
		c.must(c.begin(m.Name, 32))
		end := time.Now().Add(32 * time.Second)
		c.awaitReasons(other, stopcheck.CopysetQuorum)
		c.avoids("gateway-1")
		m.powerOff()
		c.calm(16, "maintenance")
		c.failover()
		if got := c.reasons(m); got != stopcheck.Unknown {
			t.Errorf("after a failover, the reasons are %q", got)
		}
		c.calm(int(time.Until(end)/time.Second)-1, "maintenance")
		time.Sleep(3 * time.Second)
		if s := c.status(); alarms(s) != "machine-down" {
			t.Errorf("after the expiry: %q", s.GetProblems())
		}
		c.avoids()
		c.awaitEmpty(m.disk)
	})
}

func TestSecondFailureDuringMaintenance(t *testing.T) {
	testenv.Slow(t)
	test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		m := c.machines[0]
		second := c.machines[1]
		c.must(c.begin(m.Name, 0))
		m.powerOff()
		second.powerOff()
		c.awaitAlarms("maintenance machine-down no-quorum")
		m.boot()
		c.awaitEmpty(second.disk) // also onto the machine in maintenance
		c.awaitAlarms("maintenance machine-down")
		c.must(errorOf(c.Admin.SetMaintenance(c.ctx, &metav1.SetMaintenanceRequest{Name: m.Name})))
		c.awaitAlarms("machine-down")
		says(t, c.begin(m.Name, 8*24*3600), "at most a week")
		says(t, c.begin("nobody", 0), "there is no machine")
	})
}

// A supervisor goes on restarting daemons when its upgrade has timed out, or was lost in a restore.
func TestOrderOutlastsClaim(t *testing.T) {
	test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		m := c.machines[0]
		other := c.machines[1]
		m.setOrder("upgrade-1", apistate.OrderRunning)
		c.awaitReasons(other, stopcheck.CopysetQuorum)
		says(t, c.begin(other.Name, 0), "cannot be stopped now", "--force")
		c.awaitReasons(m, "")
		m.setOrder("upgrade-1", apistate.OrderFailed)
		c.awaitReasons(other, "")
		c.awaitReasons(m, "")
	})
}

// The active metaserver steps down when its machine goes into maintenance, and stays a standby.
func TestMetaserverStepsDown(t *testing.T) {
	test(t, func(t *testing.T) {
		c := startCluster(t, testcluster.Config{Metaservers: 2}, recoverAfter)
		first := c.Active()
		c.Await("the maintenance", patience, func() error { return c.begin(first.Machine.Name, 0) })
		time.Sleep(5 * time.Second)
		second := c.Active()
		if second == first {
			t.Fatal("the metaserver in maintenance is active")
		}
		second.Stop()
		time.Sleep(10 * time.Second)
		if !first.Active() {
			t.Error("the metaserver in maintenance does not serve, although it is the only one")
		}
	})
}
