package metarpc

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/network/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/maintenance"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metabackup"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/stopcheck"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// reasons returns the ids of the reasons against stopping a machine.
func (w *rack) reasons(m *rackMachine) string {
	var ids []string
	for _, r := range stopcheck.Check(w.s.StopState(w.ctx, w.term().Term), []string{m.name}, stopcheck.Options{}) {
		ids = append(ids, r.ID)
	}
	return strings.Join(slices.Compact(ids), " ")
}

// avoided returns the gateways that ALUA reports as not preferred.
func (w *rack) avoided() (names []string) {
	for _, g := range w.term().Exports.build(w.term().Topology, w.term().Catalog).GetGateways() {
		if g.GetAvoided() {
			names = append(names, g.GetName())
		}
	}
	return names
}

func TestMaintenanceSuspendsRebuildsUntilItExpires(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newRack(t, 4)
		m, other := w.machines[0], w.machines[1]
		if got := w.reasons(m) + w.reasons(other); got != "" {
			t.Fatalf("a healthy cluster: %s", got)
		}
		w.must(w.begin(m, 45*time.Second))
		if got := w.reasons(other); got != stopcheck.CopysetQuorum || !slices.Equal(w.avoided(), []string{m.name}) {
			t.Errorf("the other machine has the reasons %q; avoided: %q", got, w.avoided())
		}
		m.off = true
		w.calm(22, "maintenance")
		if w.elect(false); w.reasons(m) != stopcheck.Unknown {
			t.Errorf("after a failover, the reasons are %q", w.reasons(m))
		}
		w.calm(22, "maintenance")
		if w.pass(2); w.alarms() != "machine-down" || len(w.avoided()) > 0 {
			t.Errorf("after the expiry: %q; avoided: %q", w.alarms(), w.avoided())
		}
		w.until("the rebuild", func() bool { return w.replicasOn(m) == 0 })
	})
}

// TestClockCannotLengthenMaintenance: the next metaserver's clock is a year behind.
func TestClockCannotLengthenMaintenance(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newRack(t, 3)
		w.must(w.begin(w.machines[0], 3*time.Second))
		w.now = w.now.AddDate(-1, 0, 0)
		w.elect(false)
		if w.pass(3); len(w.term().Maintenance.State().Maintenance) > 0 {
			t.Error("the maintenance continues")
		}
	})
}

func TestSecondFailureDuringMaintenance(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newRack(t, 4)
		m, second := w.machines[0], w.machines[1]
		w.must(w.begin(m, time.Hour))
		m.off, second.off = true, true
		if w.pass(8); w.alarms() != "maintenance machine-down no-quorum" {
			t.Errorf("the alarms are %q", w.s.Status(w.ctx).GetProblems())
		}
		m.boot()
		w.until("the rebuild, also onto the machine in maintenance", func() bool { return w.replicasOn(second) == 0 })
		if w.alarms() != "maintenance machine-down" {
			t.Errorf("the alarms are %q", w.s.Status(w.ctx).GetProblems())
		}
	})
}

// TestOneZoneAtATime lets maintenance of three machines and the upgrade of a fourth begin at once.
func TestOneZoneAtATime(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newRack(t, 4)
		for round := range 10 {
			c, errs := w.term().Maintenance, make([]error, 4)
			var wg sync.WaitGroup
			for n := range 4 {
				i := (n + round) % 4
				wg.Go(func() {
					if m := w.machines[i]; i < 3 {
						errs[i] = w.begin(m, 2*time.Second)
					} else {
						errs[i] = c.Writer().Update(w.ctx, func(x *metastore.Tx) error { return c.Claim(x, m.id, 2*time.Second) })
					}
				})
			}
			wg.Wait()
			winner := slices.Index(errs, nil)
			w.elect(false)
			for i, m := range w.machines {
				if i != winner {
					w.says(errs[i], "only one zone")
					w.says(w.term().Maintenance.Admissible(m.name), w.machines[winner].name)
				}
			}
			if winner == 3 {
				w.says(w.term().Maintenance.Shutdown(w.ctx, time.Hour), "is being upgraded")
			}
			w.pass(2)
		}
	})
}

func TestRestoreForgetsPlannedWork(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newRack(t, 3)
		w.must(w.begin(w.machines[0], time.Hour))
		w.must(w.term().Maintenance.Shutdown(w.ctx, time.Hour))
		w.pass(3)
		w.elect(true)
		w.elect(false)
		w.until("the stopped gateways start again", func() bool { return w.s.Status(w.ctx).GetHealthy() })
		if w.calm(8, ""); len(w.stops) != 3 || metabackup.Includes("maintenance") || metabackup.Includes("shutdown") {
			t.Errorf("stopped: %q; or a backup includes the records", w.stops)
		}
	})
}

func TestDrainMachine(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newRack(t, 4)
		drain := func(m *rackMachine, cancel bool) (*metav1.MachineDrain, error) {
			r, err := w.s.admin.DrainMachine(w.ctx, &metav1.DrainMachineRequest{Name: m.name, Cancel: cancel})
			return r.GetDrain(), err
		}
		m, other := w.machines[0], w.machines[1]
		_, err := drain(other, false) // its moves are still running at the start of the next drain
		w.must(err)
		w.pass(1)
		_, err = drain(other, true)
		w.must(err)
		d, err := drain(m, false)
		if w.must(err); d.GetDone() || d.GetReplicasLeft() != w.replicasOn(m) || !slices.Equal(w.avoided(), []string{m.name}) {
			t.Errorf("at the start: %v; avoided: %q", d, w.avoided())
		}
		_, err = drain(other, false)
		if w.says(err, "nowhere to go", "add a machine"); w.chunkserver(other.disk).GetState() != metav1.ChunkserverState_CHUNKSERVER_STATE_UP {
			t.Error("a refused drain has begun")
		}
		w.pass(2)
		w.elect(false)
		w.until("the end of the drain", func() bool {
			found, err := w.s.findMachine(w.ctx, m.name, "")
			if w.must(err); w.s.Status(w.ctx).GetCopysetsDegraded() > 0 {
				t.Fatal("a copyset is degraded")
			}
			return found.GetDrain().GetDone()
		})
		if !w.term().Topology.Heard() || w.replicasOn(m) > 0 {
			t.Errorf("done with %d replicas", w.replicasOn(m))
		}
		w.must(w.drain(&metav1.DrainChunkserverRequest{Id: m.disk, Remove: true}))
		if d, err = drain(m, true); err != nil || d != nil || !w.chunkserver(m.disk).GetRemoving() || len(w.avoided()) > 0 {
			t.Errorf("after the cancellation: %v, %v, %v", d, err, w.chunkserver(m.disk))
		}
	})
}

func TestOperatorCannotCancelRemoval(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newRack(t, 4)
		m, caller := w.machines[0], (&world{t: t}).callerOf(trusttest.Closed(t).Machine(t, trust.Gateway))
		cancelAs := func(rank trust.Rank) error {
			token, _, err := w.term().Credentials.Users.Create(w.ctx, auth.UserSpec{Name: fmt.Sprint(rank, "-", w.now.Unix()), Rank: rank, Life: time.Hour})
			w.must(err)
			ctx := metadata.NewIncomingContext(peer.NewContext(w.ctx, caller), metadata.Pairs("authorization", "Bearer "+token))
			_, err = w.s.admin.DrainChunkserver(ctx, &metav1.DrainChunkserverRequest{Id: m.disk, Cancel: true})
			return err
		}
		w.must(w.drain(&metav1.DrainChunkserverRequest{Id: m.disk}))
		w.must(cancelAs(trust.Operator))
		w.must(w.drain(&metav1.DrainChunkserverRequest{Id: m.disk}))
		w.until("the drain", func() bool { return w.drain(&metav1.DrainChunkserverRequest{Id: m.disk, Remove: true}) == nil })
		if w.says(cancelAs(trust.Operator), "role admin"); !w.chunkserver(m.disk).GetRemoving() {
			t.Error("an operator has canceled the removal")
		}
		if w.must(cancelAs(trust.Admin)); w.chunkserver(m.disk).GetRemoving() {
			t.Error("an admin cannot cancel the removal")
		}
	})
}

func (w *rack) phase() string { return w.s.Status(w.ctx).GetShutdown().GetPhase() }

// shutDown shuts the cluster down, with a failover after some seconds unless that is negative.
func (w *rack) shutDown(wait time.Duration, failover int) {
	w.t.Helper()
	w.must(w.term().Maintenance.Shutdown(w.ctx, wait))
	for second := 0; slices.ContainsFunc(w.machines, func(m *rackMachine) bool { return !slices.Contains(m.stopped, "etcd") }); second++ {
		if second == failover {
			w.elect(false)
			w.must(w.term().Maintenance.Shutdown(w.ctx, wait)) // a repeated command
		}
		if w.calm(1, "cluster-shutdown"); second > 60 {
			w.t.Fatalf("the shutdown hangs: %v", w.s.Status(w.ctx).GetShutdown())
		}
	}
	if got := slices.Compact(slices.Clone(w.stops)); !slices.Equal(got, []string{"gateway", "chunkserver", "metaserver"}) {
		w.t.Fatalf("the daemons stop in the order %q", w.stops)
	}
	for _, m := range w.machines {
		m.off = true
	}
	w.stops, w.now = nil, w.now.Add(24*time.Hour)
	w.elect(false)
}

func TestShutdownWithFailovers(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newRack(t, 3)
		for failover := 0; failover < 16; failover += map[bool]int{false: 1, true: 5}[testing.Short()] {
			w.shutDown(time.Minute, failover)
			for _, m := range w.machines {
				m.boot()
			}
			w.until("the start", func() bool { return w.s.Status(w.ctx).GetHealthy() && w.phase() == "" })
		}
	})
}

func TestStaggeredStart(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newRack(t, 4)
		late := w.machines[3]
		startOthers := func() {
			for _, m := range w.machines[:3] {
				m.boot()
			}
			w.pass(2)
		}
		w.shutDown(time.Minute, -1)
		startOthers()
		w.calm(20, "cluster-starting")
		w.elect(false)
		w.calm(20, "cluster-starting")
		w.says(w.s.Status(w.ctx).GetProblems(), "waiting for "+late.name+", and")
		late.boot()
		w.calm(3, "")

		w.shutDown(30*time.Second, -1)
		startOthers()
		w.calm(27, "cluster-starting")
		w.until("the rebuild of a machine that never returns", func() bool { return w.replicasOn(late) == 0 })
		if w.alarms() != "machine-down" || len(w.stops) > 0 {
			t.Errorf("the alarms are %q; stopped since the start: %q", w.alarms(), w.stops)
		}
	})
}

// TestFailureAfterStart: a machine that has come back and then fails is not what the start is waiting for.
func TestFailureAfterStart(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newRack(t, 5)
		w.shutDown(time.Hour, -1)
		for _, m := range w.machines[:4] {
			m.boot()
		}
		w.pass(7)
		w.machines[0].off = true
		w.pass(7)
		w.says(w.s.Status(w.ctx).GetProblems(), "Machine "+w.machines[0].name+" is down", "waiting for "+w.machines[4].name+", and")
		w.must(w.term().Maintenance.CancelShutdown(w.ctx))
		w.says(w.s.Status(w.ctx).GetProblems(), "Machine "+w.machines[4].name+" is down")
	})
}

func TestShutdownEndsEarly(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newRack(t, 3)
		for name, end := range map[string]func(){
			"canceled":  func() { w.must(w.term().Maintenance.CancelShutdown(w.ctx)) },
			"restarted": func() { w.machines[1].boot() },
		} {
			for _, phase := range []string{maintenance.Gateways, maintenance.Chunkservers, maintenance.Metaservers} {
				w.must(w.term().Maintenance.Shutdown(w.ctx, time.Hour))
				w.until(phase, func() bool { return w.phase() == phase })
				w.pass(1)
				w.says(w.begin(w.machines[0], time.Hour), "shutting down")
				end()
				w.elect(false)
				w.until(name+" in the phase "+phase, func() bool { return w.s.Status(w.ctx).GetHealthy() && w.phase() == "" })
				if w.calm(2, ""); slices.ContainsFunc(w.machines, func(m *rackMachine) bool { return len(m.stopped) > 0 }) {
					t.Fatalf("%s in the phase %s: daemons stay stopped", name, phase)
				}
			}
		}
	})
}

func TestShutdownWaitsForDaemonsStartedByHand(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newRack(t, 3)
		m := w.machines[2]
		m.byHand = true
		w.pass(7)
		if machines, byHand := w.term().Maintenance.ShutdownPlan(); len(machines) != 2 || len(byHand) != 3 {
			t.Errorf("the plan has the machines %q, and %q by hand", machines, byHand)
		}
		w.must(w.term().Maintenance.Shutdown(w.ctx, time.Minute))
		for _, step := range [][2]string{{"gateway", "gateway " + m.name}, {"chunkserver", fmt.Sprint("chunkserver ", m.disk)}, {"metaserver", "metaserver meta"}} {
			w.calm(15, "cluster-shutdown")
			if s := w.s.Status(w.ctx).GetShutdown(); s.GetPhase() != step[0]+"s" || !slices.Equal(s.GetByHand(), step[1:]) {
				t.Fatalf("want a wait for %s, got %v", step[1], s)
			}
			m.stopped = append(m.stopped, step[0])
		}
		m.boot()
		w.until("the start of a chunkserver ends the shutdown", func() bool { return w.s.Status(w.ctx).GetHealthy() })

		w.must(w.term().Maintenance.Shutdown(w.ctx, 20*time.Second))
		w.calm(19, "cluster-shutdown")
		w.until("an abandoned shutdown ends", func() bool { return w.s.Status(w.ctx).GetHealthy() })
	})
}

// TestUpgradeAfterCanceledShutdown: a machine has one order at a time, and that of an upgrade must not leave daemons stopped.
func TestUpgradeAfterCanceledShutdown(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newRack(t, 3)
		m, c := w.machines[0], w.term().Maintenance
		w.must(c.Shutdown(w.ctx, time.Hour))
		w.until("the second phase", func() bool { return w.phase() == maintenance.Chunkservers })
		w.must(c.CancelShutdown(w.ctx))
		w.must(c.Step(w.ctx))
		if c.Claimable(m.id) == nil {
			t.Error("a machine can be upgraded before its daemons were started again")
		}
		w.term().Inventory.Give(m.id, &metav1.MachineOrder{Id: "upgrade-1", Action: &metav1.MachineOrder_Upgrade{}})
		w.as(m, func() { w.call(m); w.call(m) }) // a supervisor reports a new order immediately
		w.until("the start of its gateway", func() bool { return len(m.stopped) == 0 })
		w.pass(1)
		w.must(c.Claimable(m.id))
	})
}

// TestOrderOutlastsClaim: a supervisor goes on restarting daemons when its upgrade has timed out, or was lost in a restore.
func TestOrderOutlastsClaim(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newRack(t, 3)
		m, other := w.machines[0], w.machines[1]
		for _, c := range [][2]string{{inventory.OrderRunning, stopcheck.CopysetQuorum}, {inventory.OrderFailed, ""}} {
			m.order = &metav1.OrderStatus{Id: "upgrade-1", State: c[0]}
			if w.pass(1); w.reasons(other) != c[1] || w.reasons(m) != "" {
				t.Errorf("with an order that is %s, the reasons are %q, and %q for its own machine", c[0], w.reasons(other), w.reasons(m))
			}
		}
	})
}
