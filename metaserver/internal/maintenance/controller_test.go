package maintenance_test

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/maintenance"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metabackup"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/metaserver/internal/storetest"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// controller is a Controller without daemons, for what no call reaches: claims, and a wrong clock.
type controller struct {
	*maintenance.Controller
	t           *testing.T
	etcd        *clientv3.Client
	credentials *auth.Credentials
	inventory   *inventory.Inventory
	machines    []*trust.Machine
	// skew is added to the clock of the next term.
	skew time.Duration
}

func newController(t *testing.T, machines int) *controller {
	t.Helper()
	c := &controller{t: t, etcd: testetcd.New(t, "10.0.0.250:2379").Client()}
	c.open(false)
	for n := range machines {
		name := fmt.Sprint("machine-", n+1)
		request, err := trust.NewRequest(name)
		c.must(err)
		signed, err := c.credentials.Init(t.Context(), &auth.CertificateRequest{Name: name, CSR: request.GetRequest(), Time: time.Now()}, trust.Roles, auth.AccessMixed)
		c.must(err)
		c.machines = append(c.machines, &trust.Machine{ID: signed.Machine.ID, Name: name, Roles: trust.Roles})
	}
	return c
}

func (c *controller) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// open begins a term.
func (c *controller) open(restored bool) {
	c.t.Helper()
	ctx := c.t.Context()
	store := storetest.NewTerm(c.t, c.etcd)
	none := func() []election.Candidate { return nil }
	top, err := topology.Open(ctx, topology.Options{Store: store, Log: zap.NewNop(), Level: store.Level()})
	c.must(err)
	sealer, err := seal.New(make([]byte, trust.SealKeySize))
	c.must(err)
	c.credentials, err = auth.Open(ctx, auth.Options{Store: store, Log: zap.NewNop(), Sealer: sealer})
	c.must(err)
	c.inventory, err = inventory.Open(ctx, inventory.Options{Store: store, Log: zap.NewNop(), Credentials: c.credentials, Candidates: none, Gateways: top.Gateways.States})
	c.must(err)
	c.Controller, err = maintenance.Open(ctx, maintenance.Options{
		Store: store, Log: zap.NewNop(), Topology: top, Credentials: c.credentials, Inventory: c.inventory, Candidates: none,
		Local: func() string { return "" }, Restored: restored, Now: func() time.Time { return time.Now().Add(c.skew) },
	})
	c.must(err)
}

func (c *controller) begin(m *trust.Machine, d time.Duration) error {
	return c.Begin(c.t.Context(), m.Name, d, func() error { return nil })
}

// report reports the state of a machine's gateway and of its last order. It returns the order that follows a step.
func (c *controller) report(m *trust.Machine, gateway string, order *metav1.MachineOrder) *metav1.MachineOrder {
	c.t.Helper()
	request := &metav1.ReportMachineRequest{Run: "run", Daemons: []*metav1.DaemonStatus{{Name: "gateway", Role: "gateway", State: gateway}}}
	if order != nil {
		request.Order = &metav1.OrderStatus{Id: order.GetId(), State: apistate.OrderDone}
	}
	c.must(c.inventory.Report(m, request))
	c.must(c.Step(c.t.Context()))
	return c.inventory.Pending(m.ID)
}

// stopGateway begins a shutdown, and returns the first order of a machine.
func (c *controller) stopGateway(m *trust.Machine) *metav1.MachineOrder {
	c.t.Helper()
	c.report(m, apistate.ProcessRunning, nil)
	c.must(c.Shutdown(c.t.Context(), time.Hour))
	order := c.report(m, apistate.ProcessRunning, nil)
	if !slices.Equal(order.GetStop().GetRoles(), []string{"gateway"}) {
		c.t.Fatalf("the first order is %v", order)
	}
	return order
}

func (c *controller) wantResume(order *metav1.MachineOrder) {
	c.t.Helper()
	if stop := order.GetStop(); stop.GetRun() != "run" || len(stop.GetRoles()) > 0 {
		c.t.Fatalf("the order %v does not start the daemons", order)
	}
}

// An extension needs no new check: the machine may be down by then.
func TestExtendMaintenance(t *testing.T) {
	test(t, func(t *testing.T) {
		c := newController(t, 1)
		m := c.machines[0]
		began := time.Now()
		c.must(c.begin(m, 3*time.Second))
		time.Sleep(2 * time.Second)
		c.must(c.Begin(t.Context(), m.Name, time.Hour, func() error { return errors.New("it is down") }))
		if w := c.State().Maintenance[m.ID]; w.SinceUnixMs != began.UnixMilli() || time.Until(w.End()) != time.Hour {
			t.Errorf("after the extension: %+v", w)
		}
	})
}

// The next metaserver's clock is a year behind.
func TestClockCannotLengthenMaintenance(t *testing.T) {
	test(t, func(t *testing.T) {
		c := newController(t, 1)
		c.must(c.begin(c.machines[0], 3*time.Second))
		c.skew = -365 * 24 * time.Hour
		c.open(false)
		if len(c.State().Maintenance) != 1 {
			t.Error("the maintenance has ended early")
		}
		time.Sleep(3 * time.Second)
		if len(c.State().Maintenance) > 0 {
			t.Error("the maintenance continues")
		}
	})
}

// The maintenance of three machines and the upgrade of a fourth begin at once.
func TestOneZoneAtATime(t *testing.T) {
	test(t, func(t *testing.T) {
		c := newController(t, 4)
		const upgraded = 3
		for round := range 8 {
			errs := make([]error, 4)
			var wg sync.WaitGroup
			for n := range 4 {
				i := (n + round) % 4
				wg.Go(func() {
					if i != upgraded {
						errs[i] = c.begin(c.machines[i], 2*time.Second)
						return
					}
					errs[i] = c.Writer().Update(t.Context(), func(x *metastore.Tx) error { return c.Claim(x, c.machines[i].ID, 2*time.Second) })
				})
			}
			wg.Wait()
			winner := slices.Index(errs, nil)
			c.open(false)
			for i, m := range c.machines {
				if i != winner {
					says(t, errs[i], "only one zone")
					says(t, c.Admissible(m.Name), c.machines[winner].Name)
				}
			}
			if winner == upgraded {
				says(t, c.Shutdown(t.Context(), time.Hour), "is being upgraded")
			}
			time.Sleep(2 * time.Second)
			c.must(c.Step(t.Context()))
		}
	})
}

func TestRestoreForgetsPlannedWork(t *testing.T) {
	test(t, func(t *testing.T) {
		c := newController(t, 1)
		m := c.machines[0]
		c.must(c.begin(m, time.Hour))
		stop := c.stopGateway(m)
		c.open(true)
		c.open(false)
		if s := c.State(); len(s.Maintenance) > 0 || s.Shutdown != nil {
			t.Errorf("after the restore: %+v", s)
		}
		c.wantResume(c.report(m, apistate.ProcessStopped, stop))
		if metabackup.Includes("maintenance") || metabackup.Includes("shutdown") {
			t.Error("a backup includes the records")
		}
	})
}

// A machine has one order at a time, and that of an upgrade must not leave daemons stopped.
func TestUpgradeAfterCanceledShutdown(t *testing.T) {
	test(t, func(t *testing.T) {
		c := newController(t, 1)
		m := c.machines[0]
		stop := c.stopGateway(m)
		c.must(c.CancelShutdown(t.Context()))
		c.wantResume(c.report(m, apistate.ProcessStopped, stop))
		says(t, c.Claimable(m.ID), "is starting its daemons")

		upgrade := &metav1.MachineOrder{Id: "upgrade-1", Action: &metav1.MachineOrder_Upgrade{}}
		c.inventory.Give(m.ID, upgrade)
		resume := c.report(m, apistate.ProcessStopped, upgrade)
		c.wantResume(resume)
		if order := c.report(m, apistate.ProcessRunning, resume); order != nil {
			t.Errorf("a machine that is running has the order %v", order)
		}
		c.must(c.Claimable(m.ID))
	})
}
