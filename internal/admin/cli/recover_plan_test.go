package cli

import (
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/probe"
	"github.com/ashlar-storage/ashlar/internal/control/outage"
	"github.com/ashlar-storage/ashlar/internal/machine/setup"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// outageOnM3 returns the incident that m3 reports while m1 and m2 are silent.
func outageOnM3(etcd *outage.Etcd) *metav1.Incident {
	facts := outage.Facts{Self: "m3", Etcd: etcd, Machines: []*outage.Machine{
		{Name: "m1", Outcome: probe.Outcome{Result: probe.Silent}},
		{Name: "m2", Outcome: probe.Outcome{Result: probe.Silent}},
		{Name: "m3", Outcome: probe.Outcome{Result: probe.Works}},
	}}
	return facts.Incident()
}

func TestPlanRecovery(t *testing.T) {
	at := time.Date(2026, 12, 1, 10, 0, 0, 0, time.UTC)
	backup := &setup.Backup{File: "/srv/d1/records/a.gz", Time: at}
	silent := outageOnM3(&outage.Etcd{Missing: []string{"m1", "m2"}, Needed: 1, Survivor: "m3"})
	member := &etcdFacts{Machine: "m3", HasData: true, Others: []string{"m1", "m2"}}
	healthy := &metav1.ClusterStatusReply{Healthy: true, Volumes: 1}
	with := func(kind *alarm.Kind) *metav1.ClusterStatusReply {
		return &metav1.ClusterStatusReply{Volumes: 1, Alarms: []*metav1.Alarm{{Id: kind.ID}}}
	}
	stopped := &metav1.ClusterStatusReply{CopysetsWithoutQuorum: 5, Alarms: []*metav1.Alarm{{Actions: []*metav1.Action{
		{Command: "machine token"}, {Command: "cluster salvage", Arguments: []string{"--lost", "1,2"}},
	}}}}
	for name, c := range map[string]struct {
		facts           lossFacts
		lost, procedure string
		// says are in the printed plan, in this order.
		says []string
	}{
		"healthy":             {lossFacts{Status: healthy}, lostNothing, "", nil},
		"healthy with a file": {lossFacts{Status: healthy, Backup: backup, Named: true}, lostNothing, "", nil},
		"one machine down":    {lossFacts{Status: with(alarm.MachineDown)}, lostNothing, "", []string{"ashlar status"}},
		"new cluster":         {lossFacts{Status: &metav1.ClusterStatusReply{}}, lostNothing, "", []string{"ashlar cluster recover"}},
		"most disks":          {lossFacts{Status: stopped}, lostDataDisks, "", []string{"Start the machines", "ashlar cluster salvage --lost 1,2"}},

		"empty etcd":           {lossFacts{MetadataLost: true, Backup: backup}, lostMetadata, restoreMetadataFile, []string{"a.gz", "since 2026-12-01 10:00"}},
		"empty etcd, no copy":  {lossFacts{MetadataLost: true}, lostMetadata, "", []string{"--metadata-file"}},
		"cluster by mistake":   {lossFacts{Status: with(alarm.RecordsLost), Backup: backup}, lostMetadata, restoreMetadataFile, nil},
		"no disks, no file":    {lossFacts{Status: with(alarm.NoChunkservers), Backup: backup}, lostNothing, "", nil},
		"no disks, a file":     {lossFacts{Status: with(alarm.NoChunkservers), Backup: backup, Named: true}, lostMetadata, restoreMetadataFile, nil},
		"after an old restore": {lossFacts{Status: with(alarm.VolumeUnrecorded), Backup: backup, Named: true}, lostMetadata, restoreMetadataFile, []string{"Nothing is overwritten"}},

		"survivor":             {lossFacts{Outage: silent, Etcd: member}, lostQuorum, continueFromMember, []string{"Start m1 and m2", "Power off", "gives up", "not reached m3"}},
		"survivor with a file": {lossFacts{Outage: silent, Etcd: member, Backup: backup, Named: true}, lostQuorum, continueFromMember, nil},
		"refused": {
			lossFacts{Outage: silent, Backup: backup, Etcd: &etcdFacts{Refusal: "m2 has more recent metadata"}},
			lostQuorum, "",
			[]string{"Start m1 and m2", "m2 has more recent metadata"},
		},
		"no member": {
			lossFacts{Outage: silent, Etcd: &etcdFacts{Machine: "m3"}, Backup: backup},
			lostMetadata, restoreIntoNewEtcd,
			[]string{"Start m1 and m2", "empty etcd on m3", "a.gz", "gives up"},
		},
		"no member, no copy": {lossFacts{Outage: silent, Etcd: &etcdFacts{Machine: "m3"}}, lostMetadata, "", []string{"Start m1 and m2", "--metadata-file"}},
		"from elsewhere":     {lossFacts{Outage: silent, Backup: backup}, lostQuorum, "", []string{"Start m1 and m2", "ashlar recover as root on m3"}},
		"external etcd":      {lossFacts{Outage: outageOnM3(&outage.Etcd{External: true}), Backup: backup}, lostQuorum, "", []string{"start an empty one"}},
		"no response":        {lossFacts{Backup: backup, Named: true}, lostUnknown, "", []string{"none responds"}},
		"blocked":            {lossFacts{Blocker: "correct the etcd setting", Backup: backup}, lostUnknown, "", []string{"correct the etcd setting"}},

		"system disks": {
			lossFacts{Disks: &setup.RecoverySummary{Machine: "m1", Disks: []string{"/dev/sdb"}, Time: at, Others: []string{"m2"}, Metaservers: []string{"m2"}, KeyLost: true}},
			lostSystemDisks, recoverFromDisks,
			[]string{"Start m2", "--recovery-key-file", "/dev/sdb", "gives up", "since 2026-12-01 10:00", "CHAP secrets"},
		},
		"interrupted": {lossFacts{Disks: &setup.RecoverySummary{Restored: true}}, lostSystemDisks, recoverFromDisks, []string{"interrupted"}},
		"blank":       {lossFacts{NoCluster: true}, lostUnknown, "", []string{"--disk", "ashlar cluster recover"}},
	} {
		p := planRecovery(&c.facts)
		var printed strings.Builder
		p.write(&printed)
		if p.Lost != c.lost || p.Procedure != c.procedure {
			t.Errorf("%s: lost %q and procedure %q, want %q and %q", name, p.Lost, p.Procedure, c.lost, c.procedure)
		}
		if restores := p.Procedure == restoreMetadataFile || p.Procedure == restoreIntoNewEtcd; restores != (p.MetadataFile != "") {
			t.Errorf("%s: procedure %q with the file %q", name, p.Procedure, p.MetadataFile)
		}
		rest := printed.String()
		for _, text := range c.says {
			var found bool
			if _, rest, found = strings.Cut(rest, text); !found {
				t.Errorf("%s: %q is missing or misplaced:\n%s", name, text, &printed)
				break
			}
		}
	}
}

// TestStillStopped: a recovery of the metadata names the salvage only if I/O needs one.
func TestStillStopped(t *testing.T) {
	s := &metav1.ClusterStatusReply{Alarms: []*metav1.Alarm{{Actions: []*metav1.Action{{Command: "cluster salvage", Arguments: []string{"--lost", "1"}}}}}}
	if got := append(stillStopped(s), stillStopped(nil)...); len(got) > 0 {
		t.Errorf("while I/O continues, the steps are %q", got)
	}
	s.CopysetsWithoutQuorum = 5
	if got := stillStopped(s); len(got) != 2 || !strings.HasPrefix(got[0], "I/O still waits") || !strings.HasSuffix(got[1], "ashlar cluster salvage --lost 1") {
		t.Errorf("the steps are %q", got)
	}
}
