package metaserver_test

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
)

// TestTwoReplicasConditions: an external etcd is refused, except in a trial on loopback.
func TestTwoReplicasConditions(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		q := &metav1.CreatePoolRequest{Name: "pair", Replicas: 2}
		d := startAt(t, testConfig(), metaserver.Options{}, "10.0.0.1:7400")
		_, err := dial(t, d.address).Admin().CreatePool(t.Context(), q)
		wantCode(t, err, codes.FailedPrecondition, "two replicas need the built-in etcd")
		d.stop(t)

		p := must(dial(t, start(t, testConfig(), metaserver.Options{}).address).Admin().CreatePool(t.Context(), q))(t)
		if p.GetReplicas() != 2 || !p.GetExplicit() {
			t.Errorf("the pool is %v", p)
		}
	})
}

// twoReplicas starts a cluster whose pool has two replicas, on machines 2 and 3. The metaserver runs on machine 1.
func twoReplicas(t *testing.T) *cluster {
	t.Helper()
	c := newCluster(t, testcluster.Config{})
	must(c.Admin.CreatePool(t.Context(), &metav1.CreatePoolRequest{Name: "default", Replicas: 2}))(t)
	c.addDisk(2)
	c.addDisk(3)
	c.AddGateway(c.Machines[0])
	c.AwaitHealthy(time.Minute)
	return c
}

// oneCopyMetric returns the metric one_copy_since_timestamp_seconds.
func (c *cluster) oneCopyMetric() float64 {
	for _, family := range must(c.meta.Metrics().Gather())(c.t) {
		if family.GetName() == "ashlar_metaserver_one_copy_since_timestamp_seconds" {
			return family.GetMetric()[0].GetGauge().GetValue()
		}
	}
	c.t.Fatal("the metric is missing")
	return 0
}

// TestTwoReplicasRollingUpgrade: the plan has no pause, the restarts raise no alarm about replicas, and the second machine with
// disks gets its order only when both replicas are current again.
func TestTwoReplicasRollingUpgrade(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := twoReplicas(t)
		c.CreateVolume("db", 1<<20)
		host := c.Attach("db")
		upgrades := []*testcluster.Upgrade{c.Machines[1].Install("0.0.1-test"), c.Machines[2].Install("0.0.1-test")}
		time.Sleep(3 * time.Second) // for their reports
		must(c.Admin.StartUpgrade(t.Context(), &metav1.StartUpgradeRequest{}))(t)
		await := func(what string, done func() bool) *metav1.ClusterStatusReply {
			return c.AwaitStatus(what, time.Minute, func(s *metav1.ClusterStatusReply) bool {
				if len(s.GetAlarms()) > 0 {
					t.Fatalf("before %s: %v", what, s.GetProblems())
				}
				return done()
			})
		}
		for i, u := range upgrades {
			if s := await("the order", u.Ordered); s.GetOneCopySinceUnixMs() != 0 || c.oneCopyMetric() != 0 {
				t.Fatalf("machine %d restarts while there is one copy", i+2)
			}
			must(host.WriteAt(make([]byte, 4096), 0))(t) // an idle pool would need no takeover
			stopped := time.Now()
			c.Chunkservers[i].Stop()
			s := await("the end of the restart", func() bool { return time.Since(stopped) > 10*time.Second })
			since := time.UnixMilli(s.GetOneCopySinceUnixMs())
			if since.Sub(stopped).Abs() > 3*time.Second || c.oneCopyMetric() != float64(since.UnixMilli())/1000 {
				t.Errorf("stopped at %v, with one copy since %v and the metric %v", stopped, since, c.oneCopyMetric())
			}
			c.Chunkservers[i].Start()
			u.Finish()
		}
		await("the end", func() bool { return must(c.Status())(t).GetUpgrade() == nil })
		if c.oneCopyMetric() != 0 {
			t.Error("the upgrade has ended with one copy")
		}
	})
}

// TestTwoReplicasRemoveMachine: a machine can be removed if the other replica is current, and not otherwise.
func TestTwoReplicasRemoveMachine(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := twoReplicas(t)
		must(c.Client.Trust().RemoveMachine(t.Context(), &metav1.RemoveMachineRequest{Name: "machine-2", Confirmed: new(true)}))(t)
		_, err := c.Client.Trust().RemoveMachine(t.Context(), &metav1.RemoveMachineRequest{Name: "machine-3", Confirmed: new(true)})
		wantCode(t, err, codes.FailedPrecondition, "no quorum without the chunkservers of machine-3")
		c.Machines[1].PowerOff()
		time.Sleep(time.Minute)
		c.AwaitStatus("missing replicas, with a quorum", time.Minute, func(s *metav1.ClusterStatusReply) bool {
			return !s.GetHealthy() && s.GetCopysetsWithoutQuorum() == 0
		})
		c.addDisk(4)
		c.AwaitHealthy(5 * time.Minute)
	})
}

// TestTwoReplicasMoveIsQuiet: the moment with one copy at the end of a move raises no alarm.
func TestTwoReplicasMoveIsQuiet(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := twoReplicas(t)
		c.CreateVolume("db", 1<<30) // the status waits for new copysets only in a cluster without volumes
		to := c.addDisk(4)
		c.AwaitStatus("the rebalancing", 5*time.Minute, func(s *metav1.ClusterStatusReply) bool {
			if !s.GetHealthy() || s.GetOneCopySinceUnixMs() != 0 {
				t.Fatalf("during a move: %v", s.GetProblems())
			}
			all := must(c.Admin.ListCopysets(t.Context(), &metav1.ListCopysetsRequest{}))(t).GetCopysets()
			return slices.ContainsFunc(all, func(c *metav1.Copyset) bool {
				return c.GetOperation() == nil && c.GetTwoCopies().GetTakeovers() > 0 && slices.Contains(c.GetTwoCopies().GetCurrent(), to)
			})
		})
	})
}
