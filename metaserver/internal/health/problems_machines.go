package health

import (
	"cmp"
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// machineProblems raises the alarms about machines and their supervised daemons.
func (p *problems) machineProblems() {
	for _, m := range p.Machines() {
		switch m.GetState() {
		case apistate.MachineLeaving:
			continue
		case apistate.MachineDown:
			p.machineDown(m)
		}
		if m.GetConfigError() != "" {
			p.raise(alarm.MachineConfig, alarm.With{"machine": m.GetName(), "cause": sentence(m.GetConfigError())})
		}
		for _, d := range m.GetKnownDaemons() {
			if d.GetFailing() && m.GetState() != apistate.MachineDown && !p.daemonLacksDisk(d) {
				p.daemonFailing(m, d)
			}
			blocked := slices.ContainsFunc(p.m.Blocked, func(b clusterview.Blocked) bool { return b.Name == d.GetName() })
			if d.GetRole() == clusterview.RoleMetaserver && p.Cluster.Age >= p.grace && p.MetaserverMissing(d) && !blocked {
				p.raise(alarm.MetaserverDown, alarm.With{"name": action.Name(d.GetName()), "address": d.GetAddress(), "machine": m.GetName()})
				if start := p.devStart(d.GetName()); !start.Empty() {
					p.advise(action.Remedy{action.Format("Start the metadata service again (%s).", start)})
				}
				if m.GetSupervised() {
					p.advise(action.Remedy{checkService(m)})
				}
			}
		}
	}
}

// checkService says where to find the reason why a supervised daemon is not working.
func checkService(m *metav1.Machine) action.Text {
	return action.Format("Check the service on %s (%s; %s).", m.GetName(), action.ServiceStatus, action.ServiceLog)
}

func (p *problems) daemonFailing(m *metav1.Machine, d *metav1.MachineDaemon) {
	p.raise(alarm.DaemonFailing, alarm.With{
		"machine": m.GetName(), "service": serviceName(d), "cause": sentence(cmp.Or(d.GetError(), "it has exited several times within minutes")),
	})

	// The daemon's name is part of the alarm's subject, under which the alarm is stored.
	name := clusterview.DaemonName(d)
	if c := p.Servers[layout.ChunkserverID(d.GetChunkserver())]; c.Location != nil {
		name += " (" + diskName(c) + ")"
	}
	p.out[len(p.out)-1].With["daemon"] = name
	p.out[len(p.out)-1].With[roleKey] = d.GetRole()

	if d.GetChunkserver() != 0 {
		p.about("chunkserver", fmt.Sprint(d.GetChunkserver()))
	} else if d.GetName() != "" && (d.GetRole() == clusterview.RoleGateway || d.GetRole() == clusterview.RoleMetaserver) {
		p.about(d.GetRole(), d.GetName())
	}
	if c, ok := p.Servers[layout.ChunkserverID(d.GetChunkserver())]; ok && !c.Up && !p.young {
		p.advise(p.quorumRemedy(c.ID).Or(p.downRemedy(c)))
	}
	if d.GetRole() == clusterview.RoleEtcd {
		p.advise(failingEtcdRemedy(m))
	}
}

// serviceName names a daemon by what it does.
func serviceName(d *metav1.MachineDaemon) string {
	switch {
	case d.GetChunkserver() != 0 && d.GetDir() == "":
		return fmt.Sprintf("the daemon of disk %d", d.GetChunkserver())
	case d.GetChunkserver() != 0:
		return fmt.Sprintf("the daemon of disk %d (%s)", d.GetChunkserver(), d.GetDir())
	case d.GetRole() == clusterview.RoleChunkserver:
		return "the daemon of the disk at " + d.GetDir()
	}
	return "the " + apistate.Service(d.GetRole())
}

// daemonsMax bounds the daemons that the alarm of a machine lists.
const daemonsMax = 30

func (p *problems) machineDown(m *metav1.Machine) {
	var daemons []string
	effect := ""
	for _, d := range m.GetKnownDaemons() {
		daemons = append(daemons, clusterview.DaemonName(d))
		if d.GetRole() == clusterview.RoleGateway {
			effect = cmp.Or(effect, p.otherPaths(d.GetName()))
		}
	}
	p.raise(alarm.MachineDown, alarm.With{
		"machine": m.GetName(), "since": lastHeard(lastSeen(m)), "daemons": cmp.Or(format.Enumerate(daemons, daemonsMax), "none"), "effect": effect,
	})
	p.advise(p.machineRemedy(m, p.violationsWhere(func(v placement.Violation) bool { return p.MachineOf(v.Chunkserver) == m })))
}

// machineRemedy returns the remedy for a machine that is down. vs are the violations of its replicas.
func (p *cluster) machineRemedy(m *metav1.Machine, vs []placement.Violation) action.Remedy {
	if q := p.lostQuorum(); slices.ContainsFunc(q.missing, func(id layout.ChunkserverID) bool { return p.MachineOf(id) == m }) {
		return q.remedy
	}
	if p.givenUpInSalvage(m) {
		return action.Remedy{
			action.Format("Remove %s, whose disks were given up in a salvage (%s).", m.GetName(), action.MachineRemove.With(m.GetName()).If(action.Checked)),
			action.Format("To keep the machine instead, start %s with new or emptied disks.", m.GetName()),
		}
	}

	steps := action.Remedy{action.Format("Start %s and its daemons, and check its network.", m.GetName())}
	if m.GetSupervised() {
		steps = action.Remedy{
			action.Format("Start %s and check its network.", m.GetName()),
			action.Format("If it is running, start the service there (%s; %s has its log).", action.StartService, action.ServiceLog),
		}
	}
	if len(m.GetDisks()) > 0 {
		steps = append(steps, rejoinRemedy(1))
	}

	remove := action.Format("If it is permanently lost, remove it (%s)", action.MachineRemove.With(m.GetName()).If(action.Lost))
	if len(vs) == 0 {
		return append(steps, action.Format("%s.", remove))
	}
	switch v := clusterview.MostUrgent(vs); v.Blocker {
	case placement.NoZone, placement.NoSpace:
		if m.GetSupervised() {
			return append(steps, action.Format("%s and replace it (%s).", remove, newMachine.If(action.Lost)))
		}
		return append(steps, action.Format("%s and %s.", remove, p.addDisk(v).If(action.Lost)))
	case placement.Waiting:
		wait := p.Cluster.Placement.Limits.RecoverAfter - p.Cluster.Placement.Servers[v.Chunkserver].Down
		return append(steps,
			action.Format("Otherwise its replicas are rebuilt in %s.", clusterview.Roughly(wait)),
			action.Format("%s, which rebuilds them now.", remove))
	case placement.Unblocked:
		return append(steps, action.Format("%s.", remove), action.Format("Its replicas are being rebuilt (%s).", action.Tasks))
	}
	return append(steps, action.Format("%s.", remove))
}

// givenUpInSalvage reports whether a salvage that is complete has left a machine without disks.
func (p *cluster) givenUpInSalvage(m *metav1.Machine) bool {
	onMachine := func(id layout.ChunkserverID) bool { return p.MachineOf(id) == m }
	return p.Cluster.Salvage.Run == nil && len(m.GetDisks()) == 0 && slices.ContainsFunc(p.Cluster.Salvage.Lost, onMachine)
}

// startAll says how to bring some chunkservers back that are down.
func (p *cluster) startAll(ids []layout.ChunkserverID) (out action.Remedy) {
	var machines []string
	var others, orphans []layout.ChunkserverID
	var service action.Text
	for _, id := range ids {
		switch m := p.MachineOf(id); {
		case p.Servers[id].Orphaned:
			orphans = append(orphans, id)
		case m.GetState() == apistate.MachineDown:
			machines = append(machines, m.GetName())
			if m.GetSupervised() {
				service = action.Format(" (%s)", action.StartService)
			}
		case m.GetSupervised():
			out = append(out, action.Format("%s.", p.restart(id)))
		default:
			others = append(others, id)
		}
	}
	machines = distinct(machines)
	if len(machines) > 0 {
		out = append(out, action.Format(one(len(machines), "Start machine %s and its daemons%s.", "Start machines %s and their daemons%s."), format.Few(machines, listMax), service))
		out = append(out, rejoinRemedy(len(machines)))
	}
	if len(others) > 0 {
		out = append(out, action.Format("Start the %s of %s.", one(len(others), "daemon", "daemons"), p.disksOn(others...)))
	}
	if len(orphans) > 0 {
		out = append(out, action.Format("Join a machine with %s again (%s).", p.disksOn(orphans...), action.MachineToken))
	}
	return out
}

// nameMachines names the machine in each alarm about a chunkserver. The alarm about degraded copysets
// gets a machine that is down, if such machines are its only cause.
func (p *problems) nameMachines() {
	for i, a := range p.out {
		var m *metav1.Machine
		switch id, ok := a.With["chunkserver"].(layout.ChunkserverID); {
		case ok:
			m = p.MachineOf(id)
		case a.Kind == alarm.Degraded:
			m = p.degradedBy()
		}
		if m != nil {
			p.out[i] = a.On(m.GetName())
		}
	}
}

// degradedBy returns a machine that is down, if all missing replicas are on such machines.
func (p *cluster) degradedBy() (m *metav1.Machine) {
	for _, v := range p.Violations() {
		if h := p.Condition(p.copysets[v.Copyset]); v.Rule != placement.RuleReplicas || h != clusterview.Lacking && h != clusterview.BelowCount {
			continue
		}
		m = p.MachineOf(v.Chunkserver)
		if m.GetState() != apistate.MachineDown {
			return nil
		}
	}
	return m
}

// supervised reports whether any machine was set up with "ashlar setup".
func (p *cluster) supervised() bool {
	return slices.ContainsFunc(p.Machines(), (*metav1.Machine).GetSupervised)
}
