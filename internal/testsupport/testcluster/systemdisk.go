package testcluster

import (
	"context"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// systemDiskSize is the size of a machine's system disk, in bytes.
const systemDiskSize = 100 << 30

// FillSystemDisk makes the machine report that its system disk is some percent full, or ends the reports if that is 0.
// No write fails. Only supervisors send such reports, so the machine counts as supervised until a minute after the last.
// It needs a certificate and a daemon, and is silent while its first daemon is killed or cut off.
func (m *Machine) FillSystemDisk(percent int) {
	c := m.cluster
	c.t.Helper()
	if end := c.endReports[m]; end != nil {
		end()
	}
	if percent == 0 {
		return
	}
	report := &metav1.ReportMachineRequest{
		Address: m.IP, Zone: m.Zone, Version: Version,
		SystemDisks: []*metav1.SystemDisk{{Dir: "/var/lib/ashlar", Capacity: systemDiskSize, Used: systemDiskSize / 100 * uint64(percent)}},
	}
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
		for wait.Sleep(ctx, time.Second) == nil {
			call, cancel := context.WithTimeout(ctx, time.Second)
			_, _ = client.Trust().ReportMachine(call, report) // the next one follows
			cancel()
		}
	}()
}
