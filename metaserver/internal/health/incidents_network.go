package health

import (
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A fault of the network makes running daemons look down or unreachable. The rules in this file fold their alarms below it.

// faultBetween finds the fault of the link from a machine to another. If several links of the first are faulty, all count as
// such, because the probes of a lossy link succeed part of the time.
func (g *grouping) faultBetween(machine, other string) alarmList {
	for _, f := range g.network {
		own := f.Machine == machine && machine != other && (len(f.Peers) > 1 || f.Peers[0] == other)
		if own || f.Machine == other && slices.Contains(f.Peers, machine) {
			return slices.DeleteFunc(g.raised(alarm.NetworkFault), func(a *alarmNode) bool { return a.GetMachine() != f.Machine })
		}
	}
	return nil
}

// faultAt finds a fault of any link of a machine.
func (g *grouping) faultAt(machine string) alarmList {
	return first(g.about("machine", machine, alarm.NetworkFault), 1)
}

// machineWithMetaserver returns the name of the first machine with a matching metaserver, or "".
func (g *grouping) machineWithMetaserver(matches func(*metav1.MachineDaemon) bool) string {
	for _, m := range g.Machines() {
		for _, d := range m.GetKnownDaemons() {
			if d.GetRole() == clusterview.RoleMetaserver && matches(d) {
				return m.GetName()
			}
		}
	}
	return ""
}

// faultToMetaserver finds the fault that keeps the heartbeats of a machine from the active metaserver.
func (g *grouping) faultToMetaserver(machine string) alarmList {
	return g.faultBetween(machine, g.machineWithMetaserver((*metav1.MachineDaemon).GetActive))
}

// networkFault finds the faults of the network that explain an alarm about daemons.
func (g *grouping) networkFault(a *alarmNode) alarmList {
	switch {
	case len(g.network) == 0:
		return nil
	case a.is(alarm.EtcdSilent, alarm.MetaserverDown): // they need etcd's leader, which may be on any machine
		return g.faultAt(a.GetMachine())
	case a.is(alarm.Hindered, alarm.StandbyUncertified):
		return g.faultAt(g.machineWithMetaserver(func(d *metav1.MachineDaemon) bool { return slices.Contains(a.names("metaserver"), d.GetName()) }))
	case a.is(alarm.Silent):
		return explainAll(g.chunkserversOf(alarmList{a}), func(id layout.ChunkserverID) alarmList { return g.faultToMetaserver(g.MachineOf(id).GetName()) })
	case a.is(alarm.GatewayCutOff):
		return g.faultsOfPairs(func(p placement.BrokenPair) bool {
			return slices.Contains(a.names("gateway"), g.gateways[p.From.Gateway])
		})
	case a.is(alarm.Unreached):
		to := func(p placement.BrokenPair) bool { return p.To == chunkserverOf(a) }
		if slices.ContainsFunc(g.Cluster.Links.Pairs, to) {
			return g.faultsOfPairs(to)
		}
	}
	return g.faultToMetaserver(a.GetMachine())
}

// faultsOfPairs finds the faults between some pairs of daemons that cannot reach each other.
func (g *grouping) faultsOfPairs(selected func(placement.BrokenPair) bool) alarmList {
	pairs := slices.DeleteFunc(slices.Clone(g.Cluster.Links.Pairs), func(p placement.BrokenPair) bool { return !selected(p) })
	return explainAll(pairs, func(p placement.BrokenPair) alarmList {
		from, to := g.machineOfDaemon(p.From).GetName(), g.MachineOf(p.To).GetName()
		return first(append(g.faultBetween(from, to), g.faultBetween(to, from)...), 1)
	})
}

// adoptNetworkRemedies gives each alarm that follows from a fault of the network the remedy of that fault. Its own would be
// wrong, for example to start a running service, or to remove an intact disk.
func (g *grouping) adoptNetworkRemedies() {
	for _, a := range g.all {
		origin := a
		for origin.cause != nil {
			origin = origin.cause
		}
		if origin != a && origin.is(alarm.NetworkFault) {
			a.Steps, a.Remedy, a.Actions = apistate.Steps(origin.GetSteps()).Fields()
		}
	}
}

// networkFaultTitle names the fault, or the machines that have one if there are several.
func (g *grouping) networkFaultTitle(causes alarmList) string {
	if len(g.network) == 1 {
		return g.network[0].Title()
	}
	var machines []string
	for _, a := range causes {
		machines = append(machines, a.GetMachine())
	}
	return "the network of " + format.Enumerate(distinct(machines), titleNamesMax) + " is faulty"
}
