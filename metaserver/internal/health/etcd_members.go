package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdmembers"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

const (
	// learnerDownAfter is how long a learner whose daemon responds may be unhealthy without an alarm. It may still be joining.
	learnerDownAfter = 30 * time.Second
	// slowSync is the sync time of a member from which an alarm is raised.
	slowSync = 250 * time.Millisecond
)

// etcdMemberProblems raises the alarms about the members of the built-in etcd.
func (p *problems) etcdMemberProblems(v *etcdmembers.View) {
	for _, m := range v.Members {
		if m.Down < clusterview.MemberDownAfter || m.Learner && m.Responds && m.Down < learnerDownAfter {
			continue
		}
		name := cmp.Or(m.MachineName, "an unknown machine")
		a := alarm.EtcdSilent.Raise(alarm.With{"member": fmt.Sprintf("on %s (%s)", name, cmp.Or(m.Address, m.Name))}).On(m.MachineName)
		switch {
		case m.Gone:
			a = a.WithRemedy(action.Words("The cluster replaces this copy by itself, as soon as that leaves a quorum."))
		case m.Responds:
			a = a.WithRemedy(action.Format("Its daemon runs, but does not keep up with the others: check the network and the firewall between %s "+
				"and the other machines, and read the log there (%s).", name, action.ServiceLog))
		default:
			remove := action.MachineRemoveAny
			if m.MachineName != "" {
				remove = action.MachineRemove.With(m.MachineName)
			}
			a = a.WithRemedy(
				action.Format("Start the service ashlar on %s, and read its log there (%s).", name, action.ServiceLog),
				rejoinRemedy(1),
				action.Format("If it is lost with its disks, remove it: %s.", remove.If(action.Lost)),
				action.Words("Administration continues while more than half of the copies respond."),
			)
		}
		p.out = append(p.out, a)
	}
	if voters := etcdVoters(v); len(voters) < etcdmembers.Wanted && v.Machines > 1 {
		a := alarm.EtcdNotRedundant.Raise(alarm.With{"machines": strings.Join(voters, " or ")})
		if staying := slices.DeleteFunc(slices.Clone(v.Members), func(m etcdmembers.Member) bool { return m.Gone }); len(staying)+len(v.Spares) >= etcdmembers.Wanted {
			a = a.WithRemedy(action.Words("The cluster is adding copies. They count once all three are running and have caught up."))
		} else if e := v.Exposure(); !e.Unknown && len(p.pairPools()) > 0 {
			a = a.WithRemedy(p.thirdVoterRemedy(e)...)
		}
		p.out = append(p.out, a)
	}
}

// failingEtcdRemedy returns the remedy for a machine whose etcd daemon keeps failing.
func failingEtcdRemedy(m *metav1.Machine) action.Remedy {
	return action.Remedy{
		action.Words("If the metadata store crashes, wait. After three crashes in a row, it sets its copy aside and gets a new one, " +
			"as soon as the others have a quorum."),
		action.Format("Otherwise fix the cause, and check the system disk of %s (dmesg). The log is on that machine (%s).",
			m.GetName(), action.ServiceLog),
	}
}

// etcdSpeedProblems raises the alarms about slow disks of etcd. Only the built-in members report their syncs. Of any other
// etcd, only the duration of its writes is known.
func (p *problems) etcdSpeedProblems() {
	if v := p.m.EtcdMembers; v != nil {
		for _, m := range v.Members {
			if m.Sync >= slowSync {
				p.out = append(p.out, alarm.EtcdSlow.Raise(alarm.With{
					"member":   fmt.Sprintf("on %s (%s)", m.MachineName, m.Address),
					"measured": fmt.Sprintf("a sync takes %.1f s", m.Sync.Seconds()),
				}).On(m.MachineName))
			}
		}
		return
	}
	if p.m.EtcdWriteTime < etcdclient.SlowWrite {
		return
	}
	var endpoints []string
	for _, m := range p.m.Etcd {
		endpoints = append(endpoints, m.Endpoint)
	}
	p.raise(alarm.EtcdSlow, alarm.With{
		"member":   "at " + strings.Join(endpoints, " or "),
		"measured": fmt.Sprintf("a change takes %.1f s", p.m.EtcdWriteTime.Seconds()),
	})
}

// etcdVoters returns the sorted names of the voters' machines.
func etcdVoters(v *etcdmembers.View) (names []string) {
	for _, m := range v.Members {
		if !m.Learner {
			names = append(names, cmp.Or(m.MachineName, m.Name))
		}
	}
	slices.Sort(names)
	return names
}

// etcdNotes adds the notes about the built-in etcd. v is nil for any other etcd.
func etcdNotes(out *metav1.ClusterStatusReply, v *etcdmembers.View) {
	if v == nil {
		return
	}
	if !v.Recovered.IsZero() {
		addNotes(out, action.Format("The metadata was recovered on %s. Changes made just before, or by machines that were cut off, may be missing: "+
			"see %s for the last ones that it has.", action.Time(v.Recovered, time.DateTime+" UTC"), action.Audit))
	}
	if v.Machines <= 1 {
		addNotes(out, action.Format("The metadata is on one machine only. It survives the loss of a machine once the cluster has three: %s.", action.MachineToken))
	}
}
