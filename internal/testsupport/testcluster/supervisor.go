package testcluster

import (
	"context"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/control/prober"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Supervise makes the machine send the reports of a supervisor, and probe the other machines that do. It needs a certificate
// and a daemon, and is silent while its first daemon is killed or cut off.
func (m *Machine) Supervise() { m.startReports(nil) }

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
		}
	}()
}
