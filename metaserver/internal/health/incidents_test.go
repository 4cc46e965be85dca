package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The transcript incidents.txt of package cli and the random test of package life group the alarms of a running cluster.
// These tests have the alarms that such a cluster cannot raise.

// twoDown returns a view of supervised machines with one disk each, of which m1 and m2 are down. Each copyset is on three
// consecutive disks, and each volume in one copyset and on one host. Volume v0 is stalled.
func twoDown(machines, volumes int) *problems {
	cluster := &topology.View{Placement: &placement.Cluster{}}
	var all []*metav1.Machine
	for n := 1; n <= machines; n++ {
		var server topology.Chunkserver
		server.ID = layout.ChunkserverID(n)
		server.Up = n > 2
		cluster.Chunkservers = append(cluster.Chunkservers, server)
		m := &metav1.Machine{Name: fmt.Sprint("m", n), State: apistate.MachineUp, Supervised: true, Roles: []string{clusterview.RoleMetaserver}}
		if !server.Up {
			m.State = apistate.MachineDown
		}
		all = append(all, m)
	}
	for n := 1; n <= machines-2; n++ {
		record := &placement.Copyset{ID: layout.CopysetID(n)}
		for id := n; id < n+3; id++ {
			record.Peers = append(record.Peers, placement.Peer{Chunkserver: layout.ChunkserverID(id), Role: placement.Voter})
		}
		cluster.Copysets = append(cluster.Copysets, topology.Copyset{
			CopysetState: &placement.CopysetState{Record: record}, Quorum: n > 1, Voters: 3, Live: min(n, 3), Age: time.Hour,
		})
	}
	names := &catalog.View{}
	for n := range volumes {
		v := &catalog.VolumeRecord{ID: layout.VolumeID(n + 1), Name: fmt.Sprint("v", n)}
		v.Ranges = []layout.Range{{Copysets: []layout.CopysetID{layout.CopysetID(1 + n%(machines-2))}}}
		names.Volumes = append(names.Volumes, v)
		names.Targets = append(names.Targets, &catalog.TargetRecord{
			LUNs: []catalog.LUN{{Volume: v.ID}}, Grants: []catalog.SealedGrant{{Name: fmt.Sprint("host-", n)}},
		})
	}
	p := &problems{cluster: viewOf(cluster, names), m: &Input{}}
	p.facts = givenMachines{p.facts, all}
	p.machineProblems()
	p.chunkserverProblems()
	p.raise(alarm.NoQuorum, alarm.With{})
	p.volumeProblems()
	return p
}

// group returns the status with the alarms that have been raised.
func (p *problems) group() *metav1.ClusterStatusReply {
	p.salvageProblems()
	p.nameMachines()
	status := &metav1.ClusterStatusReply{}
	p.alarms = nil
	p.addAlarms(status, p.out)
	p.addIncidents(status, nil)
	return status
}

func titles(status *metav1.ClusterStatusReply) (out []string) {
	for _, i := range status.GetIncidents() {
		out = append(out, i.GetTitle())
	}
	return out
}

func TestRecoveryFoldsBelowDeadMachines(t *testing.T) {
	p := twoDown(3, 1)
	p.raise(alarm.VolumeUnreconciled, alarm.With{})
	p.raise(alarm.AccessWaits, alarm.With{"volume": "v0"})
	p.raise(alarm.PathMoves, alarm.With{"volume": "v0", "initiator": "host-0"})
	p.raise(alarm.EtcdNotRedundant, alarm.With{})
	status := p.group()
	if got := titles(status); !slices.Equal(got, []string{"Machines m1 and m2 are down"}) {
		t.Fatalf("the incidents are %q", got)
	}
	incident := status.GetIncidents()[0]
	if incident.GetImpact() != "I/O to volume v0 is stalled." || incident.GetRemedy() != p.lostQuorum().remedy.Plain() {
		t.Errorf("the incident is %v", incident)
	}
	for _, a := range status.GetAlarms() {
		folded := a.GetId() != alarm.MachineDown.ID && a.GetSeverity() != apistate.SeverityCritical
		if (a.GetPartOf() == alarm.MachineDown.ID) != folded {
			t.Errorf("%s is part of %q", a.GetId(), a.GetPartOf())
		}
	}
}

func TestUnrelatedAlarmsStayApart(t *testing.T) {
	p := twoDown(6, 4)
	for _, volume := range []string{"v0", "v3"} {
		p.raise(alarm.BackupFailing, alarm.With{"volumes": volume})
		p.about("volume", volume)
	}
	p.raise(alarm.SystemDiskFull, alarm.With{"machine": "m3"})
	p.daemonFailing(p.machineNamed("m3"), &metav1.MachineDaemon{Role: clusterview.RoleEtcd})
	p.daemonFailing(p.machineNamed("m4"), &metav1.MachineDaemon{Role: clusterview.RoleEtcd})
	want := []string{
		"Machines m1 and m2 are down", "The system disk of m3 is running out of space", "The backups of volume v3 are failing",
		"A daemon on m4 keeps failing",
	}
	if got := titles(p.group()); !slices.Equal(got, want) {
		t.Errorf("the incidents are %q, want %q", got, want)
	}
}

func TestRestoreKeepsEachRemedy(t *testing.T) {
	p := twoDown(3, 0)
	p.out = nil
	for n := range 5 {
		p.raise(alarm.VolumeDoubted, alarm.With{"volume": fmt.Sprint("v", n)})
	}
	p.raise(alarm.VolumeGone, alarm.With{"volume": "old"})
	incidents := p.group().GetIncidents()
	var commands []string
	for _, a := range incidents[0].GetActions() {
		commands = append(commands, a.GetCommand()+" "+a.GetArguments()[0])
	}
	want := []string{"volume accept v0", "volume accept v1", "volume accept v2", "volume delete old"}
	if len(incidents) != 1 || !slices.Equal(commands, want) || !strings.Contains(incidents[0].GetRemedy(), "2 more") || incidents[0].GetVolumeCount() != 6 {
		t.Errorf("the incidents are %v", incidents)
	}
}

func TestIncidentCountsAllVolumes(t *testing.T) {
	incident := twoDown(3, 5000).group().GetIncidents()[0]
	got := fmt.Sprint(incident.GetImpact(), len(incident.GetVolumes()), incident.GetVolumeCount(), len(incident.GetHosts()), incident.GetHostCount())
	if want := "I/O to 5000 volumes is stalled.100 5000 100 5000"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func BenchmarkIncidents(b *testing.B) {
	p := twoDown(3, 10_000)
	status := p.group()
	for b.Loop() {
		status.Incidents = nil
		p.addIncidents(status, nil)
	}
}

// stepsOfIncident returns the steps of the incident that consists of one alarm for each remedy.
func stepsOfIncident(t *testing.T, remedies ...action.Remedy) []string {
	t.Helper()
	p := twoDown(3, 0)
	p.out = nil
	for n, remedy := range remedies {
		p.raise(alarm.VolumeDoubted, alarm.With{"volume": fmt.Sprint("v", n)})
		p.advise(remedy)
	}
	incidents := p.group().GetIncidents()
	steps := apistate.Steps(incidents[0].GetSteps())
	if len(incidents) != 1 || incidents[0].GetRemedy() != steps.Plain() {
		t.Fatalf("the incidents are %v", incidents)
	}
	return steps.Texts()
}

// TestSharedOpeningOfRemedies: an incident does not repeat the general advice for each alarm, and keeps each command.
func TestSharedOpeningOfRemedies(t *testing.T) {
	wait := action.Words("Wait.")
	run := action.Format("Run %s.", action.Status)
	start1 := action.Words("Start m1.")
	start2 := action.Words("Start m2.")
	accept := action.Format("Accept it: %s", action.VolumeAccept.With("v"))
	for want, remedies := range map[string][]action.Remedy{
		"Wait.|Start m1.|Start m2.": {{wait, start1}, {wait, start2}},
		"Run ashlar cluster status.|Start m1.|Run ashlar cluster status.|Start m2.": {{run, start1}, {run, start2}},
		"Start m1.|Wait.|Start m2.|Wait.":                                           {{start1, wait}, {start2, wait}},
		"Accept it: ashlar volume accept v.|Wait.":                                  {{accept}, {wait}},
	} {
		if got := strings.Join(stepsOfIncident(t, remedies...), "|"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// TestWordingDoesNotChangeSteps: the sentences of a step stay together, also if another step begins with the same ones.
func TestWordingDoesNotChangeSteps(t *testing.T) {
	for _, wording := range []string{"Start m%d.", "Wait. Start m%d.", "Wait. If that fails, start m%d.", "See e.g. the log.\nStart m%d."} {
		got := stepsOfIncident(t,
			action.Remedy{action.Format(wording, 1), action.Words("Check it.")},
			action.Remedy{action.Format(wording, 2), action.Words("Check it.")})
		if want := []string{fmt.Sprintf(wording, 1), "Check it.", fmt.Sprintf(wording, 2), "Check it."}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
