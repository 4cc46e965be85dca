package maintenance_test

import (
	"context"
	"crypto/rand"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// roles are the daemons of a machine, in the order in which they stop.
var roles = []string{"gateway", "chunkserver"}

// machine has real daemons and a scripted supervisor, because the real one runs processes. While the supervisor runs,
// only it starts and stops the daemons.
type machine struct {
	*testcluster.Machine
	cluster *cluster
	client  *metaclient.Client
	daemons map[string]*testcluster.Daemon
	// disk is the id of the chunkserver.
	disk uint64
	// order is the status that the supervisor reports.
	order atomic.Pointer[metav1.OrderStatus]
	// halted is set when the supervisor has obeyed the last order of a shutdown.
	halted atomic.Bool

	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// boot starts the machine, or restarts its supervisor.
func (m *machine) boot() {
	m.endSupervisor()
	m.PowerOn()
	m.order.Store(nil)
	m.halted.Store(false)
	ctx, cancel := context.WithCancel(m.cluster.ctx)
	m.cancel = cancel
	m.wg.Go(func() { m.supervise(ctx, rand.Text()) })
}

// endSupervisor leaves the daemons to the test.
func (m *machine) endSupervisor() {
	if m.cancel != nil {
		m.cancel()
		m.wg.Wait()
	}
}

func (m *machine) powerOff() {
	m.endSupervisor()
	m.PowerOff()
}

// supervise reports each second, and at once after a new order.
func (m *machine) supervise(ctx context.Context, run string) {
	var pending *metav1.StopOrder
	var due time.Time
	for ctx.Err() == nil {
		if pending != nil && !time.Now().Before(due) {
			m.stopOnly(pending.GetRoles())
			m.setOrder(m.order.Load().GetId(), apistate.OrderDone)
			m.halted.Store(slices.Contains(pending.GetRoles(), "etcd"))
			pending = nil
		}
		switch o := m.report(ctx, run); {
		case o == nil || o.GetId() == m.order.Load().GetId():
			time.Sleep(time.Second)
		case o.GetStop().GetRun() != run:
			m.setOrder(o.GetId(), apistate.OrderFailed)
		default:
			m.setOrder(o.GetId(), apistate.OrderRunning)
			pending = o.GetStop()
			due = time.Now().Add(time.Duration(pending.GetDelayMs()) * time.Millisecond)
		}
	}
}

func (m *machine) setOrder(id, state string) {
	m.order.Store(&metav1.OrderStatus{Id: id, State: state})
}

// report sends a report, and returns the order in the reply.
func (m *machine) report(ctx context.Context, run string) *metav1.MachineOrder {
	request := &metav1.ReportMachineRequest{Address: m.IP, Zone: m.Zone, Run: run, Order: m.order.Load()}
	for _, role := range roles {
		d := &metav1.DaemonStatus{Name: role, Role: role, Address: m.daemons[role].Address, State: apistate.ProcessStopped}
		if m.daemons[role].Running() {
			d.State = apistate.ProcessRunning
		}
		request.Daemons = append(request.Daemons, d)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	reply, _ := m.client.Trust().ReportMachine(ctx, request) // the next report retries
	return reply.GetOrder()
}

// stopOnly stops the daemons with the given roles, and starts the others.
func (m *machine) stopOnly(stopped []string) {
	for _, role := range roles {
		d := m.daemons[role]
		if !slices.Contains(stopped, role) {
			d.Start()
		} else if d.Running() {
			d.Stop()
			m.cluster.mu.Lock()
			m.cluster.stops = append(m.cluster.stops, role)
			m.cluster.mu.Unlock()
		}
	}
}

// takeStops returns the roles of the daemons that supervisors have stopped since the last call, without repetitions.
func (c *cluster) takeStops() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	stops := c.stops
	c.stops = nil
	return slices.Compact(stops)
}
