package health

import (
	"cmp"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdmembers"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

type kinds = []*alarm.Kind

// consequence is a rule by which alarms follow from others.
type consequence struct {
	effects kinds
	// causes returns the alarms that explain an effect completely, or none.
	causes func(*grouping, *alarmNode) alarmList
	// joint means that the causes have the effect only together, so they are one incident. Otherwise the effect folds
	// below the first.
	joint bool
	// advises reports whether the remedy of an effect is needed besides those of its causes. If it is nil, it never is.
	advises func(*grouping, *alarmNode) bool
}

// consequences are tried in this order. No alarm may be among the causes of its own causes.
var consequences = []consequence{
	{effects: kinds{alarm.ChunkserverDown, alarm.DiskFailed}, causes: ofItsDisk(alarm.DiskUnused, alarm.DiskMissing)},
	{effects: kinds{alarm.ChunkserverDown, alarm.DriveFailing, alarm.DriveWorn}, causes: ofItsDisk(alarm.DiskFailed)},
	{effects: kinds{alarm.DaemonFailing, alarm.DiskSlow, alarm.IndexDamaged}, causes: ofItsDisk(alarm.DriveFailing)},
	{effects: kinds{alarm.ChunkserverDown, alarm.GatewayDown, alarm.MetaserverDown, alarm.EtcdSilent, alarm.NoWorker}, causes: (*grouping).failingDaemon},
	{
		effects: kinds{
			alarm.MachineDown, alarm.ChunkserverDown, alarm.GatewayDown, alarm.MetaserverDown, alarm.EtcdSilent, alarm.Unreached, alarm.Silent,
			alarm.GatewayCutOff, alarm.Hindered, alarm.StandbyUncertified,
		},
		causes: (*grouping).networkFault,
	},
	{
		effects: kinds{
			alarm.ChunkserverDown, alarm.GatewayDown, alarm.MetaserverDown, alarm.EtcdSilent, alarm.Unreached, alarm.CertificateEnds,
		},
		causes: onItsMachine(alarm.MachineDown),
	},
	{effects: kinds{alarm.NoWorker}, causes: (*grouping).workerMachines},
	{effects: kinds{alarm.EtcdNotRedundant}, causes: (*grouping).etcdMachines},
	{effects: kinds{alarm.NoTakeover}, causes: raised(alarm.EtcdNotRedundant)},
	{effects: kinds{alarm.EtcdSilent, alarm.DaemonFailing}, causes: (*grouping).etcdSystemDisk},
	{effects: kinds{alarm.EtcdFilling}, causes: raised(alarm.EtcdFull)},
	{effects: kinds{alarm.EtcdRefuses}, causes: raised(alarm.EtcdFull, alarm.SystemDiskFull), advises: always},

	{effects: kinds{alarm.MoveWaits}, causes: func(g *grouping, a *alarmNode) alarmList { return g.diskOutage(chunkserverOf(a)) }},
	{effects: kinds{alarm.Degraded}, causes: (*grouping).missingReplicas},
	{effects: kinds{alarm.Lagging}, causes: (*grouping).laggingReplicas},
	{
		effects: kinds{alarm.NoQuorum}, causes: (*grouping).missingVoters, joint: true,
		advises: func(g *grouping, _ *alarmNode) bool { return !g.lostQuorum().remedy.Or(g.stoppedRemedy()).Empty() },
	},
	{effects: kinds{alarm.VolumeWaits, alarm.VolumesWait, alarm.AccessWaits, alarm.DeletionWaits}, causes: raised(alarm.NoQuorum)},
	{effects: kinds{alarm.DrainStuck, alarm.VolumeUnreconciled}, causes: (*grouping).quorumWithItsRemedy},
	{
		effects: kinds{
			alarm.ScheduleFails, alarm.WorkStuck, alarm.PathMoves, alarm.AccessLate, alarm.BackupFailing, alarm.BackupOverdue,
			alarm.StandbyFailing, alarm.StandbyBehind,
		},
		causes: (*grouping).quorumOfItsVolumes,
	},
	{effects: kinds{alarm.CommandsWait}, causes: (*grouping).waitCauses, advises: always},
	{effects: kinds{alarm.PoolFilling, alarm.PoolTooFullToHeal}, causes: (*grouping).fullDisks},

	{effects: kinds{alarm.NoGateway, alarm.NoAnnouncedGateway}, causes: (*grouping).downGateways, joint: true},
	{effects: kinds{alarm.HostWithoutPath}, causes: (*grouping).itsGateways, joint: true, advises: (*grouping).hostHasChoice},

	{effects: kinds{alarm.VolumeLostBlocks}, causes: (*grouping).itsSalvage, advises: always},

	// These count what did not get an alarm of its own.
	{effects: kinds{alarm.VolumesWait}, causes: raised(alarm.VolumeWaits)},
	{effects: kinds{alarm.VolumesLostBlocks}, causes: raised(alarm.VolumeLostBlocks), advises: always},
	{effects: kinds{alarm.SchedulesFail}, causes: raised(alarm.ScheduleFails)},
	{effects: kinds{alarm.MoreWorkStuck}, causes: raised(alarm.WorkStuck)},
}

func always(*grouping, *alarmNode) bool { return true }

// raised finds the alarms of some kinds, whatever they are about.
func raised(causes ...*alarm.Kind) func(*grouping, *alarmNode) alarmList {
	return func(g *grouping, _ *alarmNode) alarmList { return g.raised(causes...) }
}

// onItsMachine finds the alarms of a kind about the machine of an effect.
func onItsMachine(cause *alarm.Kind) func(*grouping, *alarmNode) alarmList {
	return func(g *grouping, a *alarmNode) alarmList { return g.about("machine", a.GetMachine(), cause) }
}

// explainAll returns the causes of all items, or none if an item has none.
func explainAll[T any](items []T, causesOf func(T) alarmList) (out alarmList) {
	seen := map[*alarmNode]bool{}
	for _, item := range items {
		causes := causesOf(item)
		if len(causes) == 0 {
			return nil
		}
		for _, cause := range causes {
			if !seen[cause] {
				out = append(out, cause)
			}
			seen[cause] = true
		}
	}
	return out
}

func chunkserverOf(a *alarmNode) layout.ChunkserverID {
	return layout.ChunkserverID(a.GetChunkserver())
}

// failingDaemon finds the alarm that the daemon of an effect keeps failing.
func (g *grouping) failingDaemon(a *alarmNode) alarmList {
	switch {
	case a.is(alarm.ChunkserverDown):
		return g.about("chunkserver", chunkserverOf(a).String(), alarm.DaemonFailing)
	case a.is(alarm.GatewayDown):
		return g.failingRole(a.GetMachine(), clusterview.RoleGateway)
	case a.is(alarm.MetaserverDown):
		return g.failingRole(a.GetMachine(), clusterview.RoleMetaserver)
	case a.is(alarm.EtcdSilent):
		return g.failingRole(a.GetMachine(), clusterview.RoleEtcd)
	}
	return g.failingRole(a.GetMachine(), clusterview.RoleWorker)
}

func (g *grouping) failingRole(machine, role string) alarmList {
	return slices.DeleteFunc(g.about("machine", machine, alarm.DaemonFailing), func(a *alarmNode) bool { return a.GetRole() != role })
}

// workerMachines finds the machines with a worker that are down.
func (g *grouping) workerMachines(*alarmNode) alarmList {
	return slices.DeleteFunc(g.raised(alarm.MachineDown), func(a *alarmNode) bool {
		daemons := g.machineNamed(a.GetMachine()).GetKnownDaemons()
		return !slices.ContainsFunc(daemons, func(d *metav1.MachineDaemon) bool { return d.GetRole() == clusterview.RoleWorker })
	})
}

// etcdMachines finds the machines that are down, if their return would give etcd enough voters.
func (g *grouping) etcdMachines(*alarmNode) (out alarmList) {
	eligible := 0
	for _, m := range g.Machines() {
		if slices.Contains(m.GetRoles(), clusterview.RoleMetaserver) && m.GetSupervised() && !m.GetLeaving() {
			eligible++
			out = append(out, g.about("machine", m.GetName(), alarm.MachineDown)...)
		}
	}
	if eligible < etcdmembers.Wanted {
		return nil
	}
	return out
}

// etcdSystemDisk finds the full system disk below an etcd member that does not work.
func (g *grouping) etcdSystemDisk(a *alarmNode) alarmList {
	if a.is(alarm.DaemonFailing) && a.GetRole() != clusterview.RoleEtcd {
		return nil
	}
	return g.about("machine", a.GetMachine(), alarm.SystemDiskFull)
}

// diskOutage finds why a chunkserver does not work.
func (g *grouping) diskOutage(id layout.ChunkserverID) alarmList {
	own := g.about("chunkserver", id.String(), alarm.ChunkserverDown, alarm.ChunkserverReplaced, alarm.DiskFailed, alarm.DaemonFailing)
	if g.fullBelow()[id] != "" {
		own = slices.Concat(own, g.about("chunkserver", id.String(), alarm.DiskFull))
	}
	s, known := g.Servers[id]
	if len(own) > 0 || !known || s.Up || s.Silent {
		return first(own, 1)
	}
	return g.machineOutage(g.MachineOf(id))
}

// machineOutage finds why the daemons of a machine are down, if they have no alarms of their own. m may be nil.
func (g *grouping) machineOutage(m *metav1.Machine) alarmList {
	causes := g.about("machine", m.GetName(), alarm.MachineDown, alarm.Maintenance)
	if len(causes) == 0 && g.planned.Expected(m.GetId()) {
		return g.raised(alarm.ClusterStarting)
	}
	return causes
}

// diskTrouble finds why a chunkserver does not work, or does not keep up.
func (g *grouping) diskTrouble(id layout.ChunkserverID) alarmList {
	own := g.about("chunkserver", id.String(), alarm.Unreached, alarm.DiskSlow, alarm.DiskFull)
	return first(slices.Concat(g.diskOutage(id), own, g.faultAt(g.MachineOf(id).GetName())), 1)
}

// missingReplicas finds why copysets lack replicas. A rebuild that has stalled needs a remedy of its own.
func (g *grouping) missingReplicas(*alarmNode) alarmList {
	vs := g.violationsWhere(func(v placement.Violation) bool {
		h := g.Condition(g.copysets[v.Copyset])
		growing := v.Peer == 0 && len(g.about("pool", v.Pool, alarm.PoolGrowing)) > 0
		ignored := growing || g.Servers[v.Chunkserver].Silent || g.pausedReplica(v.Copyset, v.Chunkserver)
		return v.Rule == placement.RuleReplicas && (h == clusterview.Lacking || h == clusterview.BelowCount) && !ignored
	})
	if _, stalled := g.FirstStalled(vs); stalled {
		return nil
	}
	var disks []layout.ChunkserverID
	for _, v := range vs {
		disks = append(disks, v.Chunkserver)
	}
	return explainAll(append(disks, g.awaitedDisks()...), g.diskOutage)
}

// laggingReplicas finds why replicas are behind.
func (g *grouping) laggingReplicas(*alarmNode) alarmList {
	var behind []layout.ChunkserverID
	for _, c := range g.copysetsIn(clusterview.Lagging) {
		for _, l := range g.Cluster.Links.Behind[c.Record.ID] {
			behind = append(behind, l.Chunkserver)
		}
	}
	return explainAll(ascending(behind), g.diskTrouble)
}

// missingVoters finds why copysets have no quorum.
func (g *grouping) missingVoters(*alarmNode) alarmList {
	return explainAll(g.copysetsIn(clusterview.Stopped), func(c topology.Copyset) (causes alarmList) {
		if g.undecided(c.Record.ID) {
			return g.raised(alarm.Diverged)
		}
		if g.Cluster.Salvage.Run.Has(c.Record.ID) {
			return g.raised(alarm.SalvageRunning, alarm.SalvageStuck)
		}
		find := g.diskOutage
		if c.Live > c.Voters/2 { // they run, but elect no leader or cannot append
			find = g.diskTrouble
		}
		for _, m := range c.Record.Peers {
			if m.Role == placement.Voter {
				causes = append(causes, find(m.Chunkserver)...)
			}
		}
		return causes
	})
}

// copysetsIn returns the copysets in some states.
func (p *cluster) copysetsIn(states ...clusterview.Condition) (out []topology.Copyset) {
	for _, c := range p.Cluster.Copysets {
		if slices.Contains(states, p.Condition(c)) {
			out = append(out, c)
		}
	}
	return out
}

// quorumWithItsRemedy finds the lost quorum, if salvageProblems has given its remedy to an effect.
func (g *grouping) quorumWithItsRemedy(a *alarmNode) alarmList {
	return slices.DeleteFunc(g.raised(alarm.NoQuorum), func(q *alarmNode) bool { return q.GetRemedy() != a.GetRemedy() })
}

// quorumOfItsVolumes finds the lost quorum, if it has stalled a volume of an effect. The volumes of a schedule, a backup or
// a standby succeed only together.
func (g *grouping) quorumOfItsVolumes(a *alarmNode) alarmList {
	names := a.names("volume")
	if !slices.ContainsFunc(g.stalled(), func(v *catalog.VolumeRecord) bool { return slices.Contains(names, v.Name) }) {
		return nil
	}
	return g.raised(alarm.NoQuorum)
}

// fullDisks finds the disks of an effect's pool that are full, or nearly so.
func (g *grouping) fullDisks(a *alarmNode) alarmList {
	return slices.DeleteFunc(g.raised(spaceAlarms...), func(disk *alarmNode) bool { return !slices.Contains(a.names("pool"), poolOf(g, disk)) })
}

// gatewayNamed returns the gateway with a name, or nil.
func (g *grouping) gatewayNamed(name string) *metav1.Gateway {
	all := g.status.GetGateways()
	i := slices.IndexFunc(all, func(x *metav1.Gateway) bool { return x.GetName() == name })
	if i < 0 {
		return nil
	}
	return all[i]
}

// gatewayOutage finds why hosts cannot use a gateway, or one of its portals.
func (g *grouping) gatewayOutage(name string) alarmList {
	if own := g.about("gateway", name, alarm.GatewayDown, alarm.PortalDown); len(own) > 0 {
		return own
	}
	for _, x := range g.Cluster.Gateways {
		if x.Name == name && !x.Up {
			return g.machineOutage(g.MachineByID(x.Machine))
		}
	}
	return nil
}

// downGateways finds why no gateway serves, or no announced one.
func (g *grouping) downGateways(a *alarmNode) alarmList {
	var names []string
	for _, x := range g.Cluster.Gateways {
		if a.is(alarm.NoGateway) || x.Announced() {
			names = append(names, x.Name)
		}
	}
	return explainAll(names, g.gatewayOutage)
}

// itsGateways finds why hosts have lost their last paths. A session that has timed out or stalled is no fault of its gateway.
func (g *grouping) itsGateways(a *alarmNode) alarmList {
	timedOut := func(l *metav1.LostPath) bool { return l.GetLast() && isHostSide(l) }
	if slices.ContainsFunc(g.lostPathsOf(alarmList{a}), timedOut) {
		return nil
	}
	return explainAll(a.names("gateway"), g.gatewayOutage)
}

// lostPathsOf returns the lost paths that some alarms about hosts are about.
func (g *grouping) lostPathsOf(alarms alarmList) (out []*metav1.LostPath) {
	gateways := alarms.names("gateway")
	initiators := alarms.names("initiator")
	hosts := distinct(g.readable(initiators))
	truncated := len(initiators) >= objectsMax && len(hosts) > 1 // an alarm names only the first initiators
	for _, l := range g.lost() {
		_, named := slices.BinarySearch(hosts, cmp.Or(g.HostName(l.GetInitiator()), l.GetInitiator()))
		unlisted := truncated && l.GetInitiator() > initiators[len(initiators)-1]
		if (named || unlisted) && slices.Contains(gateways, l.GetGateway()) {
			out = append(out, l)
		}
	}
	return out
}

// hostHasChoice reports whether a host without a path has another way than to wait for its gateway: a gateway that
// serves, or another hypervisor for its guests.
func (g *grouping) hostHasChoice(a *alarmNode) bool {
	announced := func(name string) bool { return len(g.gatewayNamed(name).GetPortals()) > 0 }
	if !slices.ContainsFunc(a.names("gateway"), announced) {
		return true
	}
	return len(g.raised(alarm.NoQuorum, alarm.NoGateway, alarm.NoAnnouncedGateway)) == 0
}

// itsSalvage finds the salvage that an effect's volume has not been accepted after.
func (g *grouping) itsSalvage(a *alarmNode) alarmList {
	return explainAll(a.names("volume"), func(name string) alarmList { return g.about("volume", name, alarm.VolumeSalvaged) })
}
