package testcluster

import (
	"context"
	"sync/atomic"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/control/prober"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Supervise makes the machine send the reports of a supervisor, and probe the other machines that do. It needs a certificate
// and a daemon, and is silent while its first daemon is killed or cut off.
func (m *Machine) Supervise() { m.startReports(nil) }

// Upgrade is a machine's part in a rolling upgrade. The test restarts the daemons itself.
type Upgrade struct {
	version string
	// order is the id of the order that the machine has taken, or nil.
	order atomic.Pointer[string]
	done  atomic.Bool
}

// Install is Supervise for a machine on which another version is installed.
func (m *Machine) Install(version string) *Upgrade {
	m.upgrade = &Upgrade{version: version}
	m.startReports(nil)
	return m.upgrade
}

// Ordered reports whether the machine has been told to restart its daemons.
func (u *Upgrade) Ordered() bool { return u.order.Load() != nil }

// Finish makes the machine report that it runs the installed version.
func (u *Upgrade) Finish() { u.done.Store(true) }

// describe takes the order of the last reply, and adds the state of the upgrade to the next report.
func (u *Upgrade) describe(report *metav1.ReportMachineRequest, order *metav1.MachineOrder) {
	if order != nil {
		u.order.Store(new(order.GetId()))
	}
	done := u.done.Load()
	report.Run = "run"
	report.Installed = &metav1.InstalledBinary{Version: u.version, Level: uint32(level.Newest), Pending: !done}
	if id := u.order.Load(); id != nil {
		report.Order = &metav1.OrderStatus{Id: *id, State: apistate.OrderRunning}
	}
	if done {
		report.Version = u.version
		report.Order.State = apistate.OrderDone
	}
}

func (m *Machine) endReports() {
	if end := m.cluster.endReports[m]; end != nil {
		end()
	}
}

func (m *Machine) startReports(disks []*metav1.SystemDisk) {
	c := m.cluster
	c.t.Helper()
	m.endReports()
	report := &metav1.ReportMachineRequest{Address: m.IP, Zone: m.Zone, Version: Version, SystemDisks: disks}
	for _, d := range m.Daemons {
		report.Daemons = append(report.Daemons, &metav1.DaemonStatus{Name: d.Name, Role: string(d.role), Address: d.Address, State: apistate.ProcessRunning})
	}
	identity, err := trust.Open(m.IdentityDir, m.Daemons[0].role, nil)
	c.check(err)
	identity.SetDialer(m.Daemons[0].Node.Dial)
	client, err := metaclient.Dial(c.MetaAddresses(), metaclient.Options{Identity: identity})
	c.check(err)
	ctx, cancel := context.WithCancel(c.t.Context())
	c.endReports[m] = cancel
	upgrade := m.upgrade
	go func() {
		defer client.Close() //nolint:errcheck // nothing is lost
		probes := &prober.Prober{Dial: identity.DialTCP}
		defer probes.Wait()
		for wait.Sleep(ctx, time.Second) == nil {
			report.Probes = probes.Take()
			call, cancel := context.WithTimeout(ctx, time.Second)
			reply, _ := client.Trust().ReportMachine(call, report) // the next one follows
			cancel()
			probes.Start(ctx, reply.GetProbes())
			if upgrade != nil {
				upgrade.describe(report, reply.GetOrder())
			}
		}
	}()
}
