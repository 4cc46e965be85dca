package metaserver_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
)

// supervisor reports a machine that runs version 1 and has version 2 installed. The test ends its orders.
type supervisor struct {
	sync.Mutex
	running string
	order   *metav1.OrderStatus
}

func (s *supervisor) report(ctx context.Context, c metav1.TrustClient, zone string) {
	s.Lock()
	q := &metav1.ReportMachineRequest{
		Zone: zone, Version: s.running, Run: "run", Order: s.order, Installed: &metav1.InstalledBinary{Version: "2", Level: known, Pending: s.running != "2"},
	}
	s.Unlock()
	r, _ := c.ReportMachine(ctx, q) // the next report is the retry
	s.Lock()
	defer s.Unlock()
	if id := r.GetOrder().GetId(); id != "" && id != s.order.GetId() {
		s.order = &metav1.OrderStatus{Id: id, State: "running", Step: "restarting etcd"}
	}
}

func (s *supervisor) busy() bool {
	s.Lock()
	defer s.Unlock()
	return s.order.GetState() == "running"
}

// end waits for an order, and ends it with an error or without.
func (s *supervisor) end(t *testing.T, failure string) {
	t.Helper()
	eventually(t, "an order", s.busy)
	s.Lock()
	defer s.Unlock()
	s.order = (&metav1.OrderStatus{Id: s.order.GetId(), State: "failed", Error: failure})
	if failure == "" {
		s.order.State, s.running = "done", "2"
	}
}

// rolling is a cluster at level.Oldest with two metaservers that were started by hand, and the supervised machines a and b.
func rolling(t *testing.T) (first *daemon, admin metav1.AdminClient, a, b *supervisor) {
	t.Helper()
	atOldestLevel(t)
	first, dir := trusting(t)
	root := found(t, first, dir)
	cfg := testConfig()
	cfg.SealKeyFile = first.cfg.SealKeyFile
	second := start(t, cfg, metaserver.Options{Identity: first.identity})
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	supervise := func(name string) *supervisor {
		id, _ := machineOf(t, root, name, "gateway")
		s := &supervisor{running: "1"}
		c := dialAs(t, id, first.address, second.address).Trust()
		s.report(t.Context(), c, name)
		wg.Go(func() {
			for ; t.Context().Err() == nil; time.Sleep(100 * time.Millisecond) {
				s.report(t.Context(), c, name)
			}
		})
		return s
	}
	return first, dialAs(t, first.identity, first.address, second.address).Admin(), supervise("a"), supervise("b")
}

// TestRollingUpgrade: an upgrade survives a failover, excludes maintenance and a higher feature level, and stops with an alarm.
func TestRollingUpgrade(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		first, admin, a, b := rolling(t)
		ctx := t.Context()
		status := func() *metav1.ClusterStatusReply {
			return must(admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{}))(t)
		}
		plan := must(admin.PlanUpgrade(ctx, &metav1.PlanUpgradeRequest{}))(t)
		if plan.GetVersion() != "2" || len(plan.GetMachines()) != 2 || !strings.Contains(strings.Join(plan.GetNotes(), ""), "started by hand: metaserver") {
			t.Fatalf("the plan is %v", plan)
		}
		must(admin.StartUpgrade(ctx, &metav1.StartUpgradeRequest{}))(t)
		eventually(t, "the order for a", a.busy)
		_, err := admin.SetMaintenance(ctx, &metav1.SetMaintenanceRequest{Name: "b", On: true, Force: true})
		wantCode(t, err, codes.FailedPrecondition, "a is being upgraded")
		_, err = admin.FinishUpgrade(ctx, &metav1.FinishUpgradeRequest{})
		wantCode(t, err, codes.FailedPrecondition, "The upgrade to 2 is in progress.")

		first.stop(t)
		a.end(t, "the gateway has refused")
		eventually(t, "the stop", func() bool { return status().GetUpgrade().GetState() == "stopped" })
		if s := status(); b.busy() || !slices.ContainsFunc(s.GetAlarms(), func(a *metav1.Alarm) bool {
			return a.GetId() == "upgrade-stopped" && a.GetText() == "The upgrade to 2 cannot continue: Machine a failed: the gateway has refused."
		}) || len(tableOf(t, "maintenance")) > 0 {
			t.Fatalf("the status is %v", s)
		}
		must(admin.ResumeUpgrade(ctx, &metav1.ResumeUpgradeRequest{}))(t)
		a.end(t, "")
		b.end(t, "")
		eventually(t, "the end", func() bool { return status().GetUpgrade() == nil })
		if p := must(admin.UpgradeStatus(ctx, &metav1.UpgradeStatusRequest{}))(t).GetProgress(); p.GetState() != "done" || formatOf(t) != "8" {
			t.Errorf("the upgrade is %v, at level %s", p, formatOf(t))
		}
		eventually(t, "the finish", func() bool {
			_, err := admin.FinishUpgrade(ctx, &metav1.FinishUpgradeRequest{})
			return err == nil
		})
	})
}

// TestRestoreForgetsUpgrade: an upgrade does not come back when etcd is set back with its own tools.
func TestRestoreForgetsUpgrade(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		cfg := testConfig()
		register := func(d *daemon, seen []byte) (mark []byte) {
			node := dial(t, d.address).Node()
			r := must(node.RegisterChunkserver(t.Context(), &metav1.RegisterChunkserverRequest{Uuid: append(make([]byte, 15), 1), Address: "a:1", Level: known}))(t)
			beat := &metav1.ChunkserverHeartbeatRequest{Level: known, Id: r.GetId(), ClusterId: r.GetClusterId(), History: seen}
			return must(node.ChunkserverHeartbeat(t.Context(), beat))(t).GetHistory()
		}
		d := start(t, cfg, metaserver.Options{})
		register(d, nil)
		d.stop(t)
		old := recordsOf(t)
		old[prefix+"upgrade/current"] = "\x01" + `{"state":"paused","version":"2"}`
		d = start(t, cfg, metaserver.Options{})
		seen := register(d, nil)
		d.stop(t)
		setBack(t, old)
		d = start(t, cfg, metaserver.Options{})
		admin := dial(t, d.address).Admin()
		if must(admin.ClusterStatus(t.Context(), &metav1.ClusterStatusRequest{}))(t).GetUpgrade() == nil {
			t.Fatal("the record is not loaded")
		}
		register(d, seen)
		if u := must(admin.ClusterStatus(t.Context(), &metav1.ClusterStatusRequest{}))(t).GetUpgrade(); u != nil {
			t.Errorf("after the recovery, the upgrade is %v", u)
		}
	})
}
