package health

import (
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/maintenance"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

func TestNoWorkerBesidePlannedWork(t *testing.T) {
	machines := []*metav1.Machine{
		{Id: "1", Name: "m1", Supervised: true, KnownDaemons: []*metav1.MachineDaemon{{Role: clusterview.RoleWorker, Failing: true}}}, {Id: "2", Name: "m2"},
	}
	for name, c := range map[string]struct {
		planned maintenance.State
		alarms  int
	}{
		"none":                           {alarms: 1},
		"upgrade of another machine":     {maintenance.State{Upgrading: "2"}, 1},
		"upgrade of the worker's":        {maintenance.State{Upgrading: "1"}, 0},
		"maintenance of the worker's":    {maintenance.State{Maintenance: map[string]*maintenance.Window{"1": {}}}, 0},
		"shutdown of the entire cluster": {maintenance.State{Shutdown: &maintenance.Shutdown{}}, 0},
	} {
		p := &problems{
			cluster: viewOf(&topology.View{}, &catalog.View{}),
			m:       &Input{Backups: backups.Health{NoWorker: "jobs", Workers: []*metav1.Worker{{Machine: "m1"}}}},
		}
		p.planned = c.planned
		p.facts = givenMachines{p.facts, machines}
		p.machineProblems()
		p.backupProblems()
		status := &metav1.ClusterStatusReply{Machines: machines}
		p.addAlarms(status, p.out)
		p.addIncidents(status, nil)
		// The first alarm is that about the failing worker.
		if len(status.GetAlarms()) != 1+c.alarms || len(status.GetIncidents()) != 1 {
			t.Errorf("%s: %v", name, status.GetAlarms())
		}
		for _, a := range status.GetAlarms()[1:] {
			if a.GetPartOf() != alarm.DaemonFailing.ID || !strings.Contains(a.GetRemedy(), "service on m1") {
				t.Errorf("%s: %v", name, a)
			}
		}
	}
}
