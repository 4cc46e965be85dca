package health

import (
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Planned work has an alarm of its own, so that nobody takes the cluster for healthy. The alarms that it explains are not
// raised. An alarm that has any other cause too stays.

// plannedProblems replaces the alarms that planned work explains. It runs after all others are raised.
func (p *problems) plannedProblems() {
	if len(p.planned.Maintenance) == 0 && p.planned.Upgrading == "" && p.planned.Shutdown == nil {
		return
	}
	others := slices.DeleteFunc(p.out, p.explained)
	p.out = nil
	for _, m := range p.Machines() {
		if w := m.GetMaintenance(); w != nil {
			p.raise(alarm.Maintenance, alarm.With{"machine": m.GetName(), "until": clockTime(w.GetUntilUnixMs()), "state": maintenanceState(m)})
		}
	}
	switch s := p.Shutdown(); {
	case p.planned.Shutdown.Stopping():
		p.raise(alarm.ClusterShutdown, alarm.With{"phase": s.GetPhase()})
		if len(s.GetByHand()) > 0 {
			p.advise(action.Remedy{action.Format("Stop %s by hand, or cancel the shutdown (%s).", listServices(s.GetByHand()), action.ShutdownCancel.If(action.Otherwise))})
		}
	case len(s.GetPending()) > 0:
		p.raise(alarm.ClusterStarting, alarm.With{"missing": listServices(s.GetPending()), "until": clockTime(s.GetUntilUnixMs())})
	}
	p.out = append(p.out, others...)
}

// serviceWords replaces the roles in the names of daemons.
var serviceWords = strings.NewReplacer("chunkserver ", "the daemon of disk ", "metaserver ", "metadata service ")

// listServices formats the first few names of machines and daemons.
func listServices(names []string) string { return serviceWords.Replace(format.Few(names, listMax)) }

func clockTime(unixMs int64) action.Text {
	return action.Time(time.UnixMilli(unixMs), action.Timestamp)
}

// maintenanceState describes a machine in maintenance.
func maintenanceState(m *metav1.Machine) string {
	switch pending := m.GetMaintenance().GetPending(); {
	case m.GetState() == apistate.MachineDown:
		return "It is down"
	case m.GetState() != apistate.MachineUp:
		return "Not all of its daemons are up"
	case len(pending) > 0:
		return "It is handing over " + strings.Join(pending, " and ")
	}
	return "It is up, and has handed over its work"
}

// explained reports whether planned work is the only cause of an alarm.
func (p *problems) explained(a alarm.Alarm) bool {
	id, _ := a.With["chunkserver"].(layout.ChunkserverID)
	switch a.Kind {
	case alarm.MachineDown, alarm.MetaserverDown, alarm.EtcdSilent:
		return slices.ContainsFunc(p.Machines(), func(m *metav1.Machine) bool { return m.GetName() == a.Machine() && p.planned.Expected(m.GetId()) })
	case alarm.ChunkserverDown, alarm.MoveWaits, alarm.Unreached:
		return p.expected(id)
	case alarm.GatewayDown:
		for _, g := range p.Cluster.Gateways {
			s := p.planned.Shutdown
			if action.Name(g.Name) == a.With["gateway"] {
				return p.planned.Expected(g.Machine) || s != nil && slices.Contains(s.Gateways, g.ID)
			}
		}
	case alarm.Degraded:
		return len(p.awaitedDisks()) == 0 && !slices.ContainsFunc(p.Violations(), func(v placement.Violation) bool {
			h := p.Condition(p.copysets[v.Copyset])
			return v.Rule == placement.RuleReplicas && (h == clusterview.Lacking || h == clusterview.BelowCount) && !p.pausedReplica(v.Copyset, v.Chunkserver)
		})
	case alarm.Lagging:
		for _, lags := range p.Cluster.Links.Behind {
			if slices.ContainsFunc(lags, func(l placement.Lag) bool { return !p.expected(l.Chunkserver) }) {
				return false
			}
		}
		return true
	case alarm.NoQuorum, alarm.NoGateway, alarm.HostWithoutPath, alarm.VolumeWaits, alarm.VolumesWait, alarm.CommandsWait:
		return p.planned.Shutdown.Stopping() // at any other time, hosts may be waiting
	}
	return false
}

// expected reports whether a chunkserver may be down as planned.
func (p *cluster) expected(id layout.ChunkserverID) bool {
	s := p.Cluster.Placement.Servers[id]
	return s != nil && s.Expected && s.Successor == 0
}

// pausedReplica reports whether a replica is unavailable only because its chunkserver is down or out of service as planned.
func (p *cluster) pausedReplica(copyset layout.CopysetID, id layout.ChunkserverID) bool {
	if !p.expected(id) {
		return false
	}
	s, c := p.Servers[id], p.copysets[copyset]
	if !s.Up || p.awaitsReturn(c, id) {
		return true
	}
	// The chunkserver may still be opening its replicas.
	return s.DiskError == "" && c.Reports[id] == nil && c.Missing[id] <= clusterview.Electing
}
