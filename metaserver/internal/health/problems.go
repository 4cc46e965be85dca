package health

import (
	"fmt"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The files problems_*.go decide which alarms are raised. Package storage/alarm has their texts.

// problems collects alarms.
type problems struct {
	*cluster
	m   *Input
	out []alarm.Alarm
}

func (p *problems) raise(k *alarm.Kind, values alarm.With) { p.out = append(p.out, k.Raise(values)) }

// advise replaces the general remedy of the last alarm, unless remedy is empty.
func (p *problems) advise(remedy action.Remedy) {
	last := &p.out[len(p.out)-1]
	if !remedy.Empty() {
		*last = last.WithRemedy(remedy...)
	}
}

// locate names the machine in the last alarm, unless m is nil.
func (p *problems) locate(m *metav1.Machine) {
	if last := &p.out[len(p.out)-1]; m != nil {
		*last = last.On(m.GetName())
	}
}

// problems returns the alarms of the cluster.
func (p *cluster) problems(cat *catalog.Catalog, m *Input) []alarm.Alarm {
	out := &problems{cluster: p, m: m}
	out.networkProblems()
	out.machineProblems()
	if p.young {
		out.raise(alarm.Young, alarm.With{
			"age": p.Cluster.Age.Round(100 * time.Millisecond), "time": (p.grace - p.Cluster.Age).Round(time.Second) + time.Second,
		})
	} else {
		out.chunkserverProblems()
		out.gatewayProblems(out.silenceProblems())
		out.copysetProblems()
		out.pairProblems()
		out.poolProblems()
		out.healingProblems()
		out.oversizeProblems()
		out.volumeProblems()
		out.waitProblems()
		out.pendingProblems(cat.Access.Pending())
	}
	out.linkProblems()
	out.driveProblems()
	out.diskProblems()
	out.encryptionProblems()
	out.damageProblems(cat.StoredCopies)
	out.forecastProblems()
	out.accessProblems(cat)
	out.workProblems(cat)
	out.fillProblems()
	out.backupProblems()
	out.controlProblems()
	out.salvageProblems()
	out.nameMachines()
	out.plannedProblems()
	return out.out
}

// etcdUrgent is the size of an etcd member's database, in percent of its quota, at which an alarm is raised.
const etcdUrgent = 80

// controlProblems raises the alarms about etcd and the other metaservers.
func (p *problems) controlProblems() {
	if p.m.EtcdProblem != "" {
		p.raise(alarm.EtcdRefuses, alarm.With{"cause": p.m.EtcdProblem})
	}
	if p.m.EtcdMembers != nil {
		p.etcdMemberProblems(p.m.EtcdMembers)
	}
	p.etcdSpeedProblems()
	for _, m := range p.m.Etcd {
		switch {
		case m.Silent && p.m.EtcdMembers != nil:
		case m.Silent:
			p.out = append(p.out, alarm.EtcdSilent.Raise(alarm.With{"member": "at " + m.Endpoint}).On(p.MachineAt(m.Endpoint).GetName()))
		case p.m.EtcdFull || m.Full() >= etcdUrgent:
			p.raise(alarm.EtcdFilling, alarm.With{"address": m.Endpoint, "size": m.Size >> 20, "used": m.InUse >> 20, "quota": m.Quota >> 20})
		}
	}
	if p.m.EtcdFull {
		p.raise(alarm.EtcdFull, alarm.With{})
	}
	for _, h := range p.m.Blocked {
		p.raise(alarm.Hindered, alarm.With{"name": h.Name, "cause": h.Why})
	}
}

// copysets formats ids as "copyset 3" or "3 copysets (1, 2, 3)".
func copysets(ids []layout.CopysetID) string {
	if len(ids) == 1 {
		return fmt.Sprintf("copyset %d", ids[0])
	}
	var names []string
	for _, id := range ids[:min(len(ids), listMax)] {
		names = append(names, id.String())
	}
	if len(ids) > listMax {
		names = append(names, "…")
	}
	return fmt.Sprintf("%d copysets (%s)", len(ids), strings.Join(names, ", "))
}
