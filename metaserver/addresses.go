package metaserver

import (
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/addresses"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// reportLife is how long a supervisor's report confirms the addresses of its machine.
const reportLife = 3 * time.Second

// newAddresses returns the list of addresses that the term hands out.
func (t *term) newAddresses() *addresses.List {
	return addresses.New(addresses.Options{
		Log: t.s.log, Cluster: t.topology.Cluster(), Identity: t.s.o.Identity, Running: t.s.rpc.RunningMetaservers, Now: t.s.o.Identity.Now,
		Machines: func() (out []addresses.Machine) {
			reports := t.inventory.Reports()
			for _, rec := range t.credentials.Machines() {
				m := addresses.Machine{
					Machine: trust.Machine{ID: rec.ID, Name: rec.Name, Roles: rec.Roles}, From: rec.From, Daemons: t.credentials.Followers.Daemons(rec.ID),
				}
				if r, ok := reports[rec.ID]; ok && time.Since(r.At) < reportLife {
					m.Report = r.ReportMachineRequest
				}
				out = append(out, m)
			}
			return out
		},
	})
}
