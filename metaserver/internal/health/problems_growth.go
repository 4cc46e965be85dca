package health

import (
	"fmt"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdmembers"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// unreplicated reports whether a pool has one replica, and is waiting for the zones for more.
func unreplicated(pool topology.Pool) bool { return pool.Replicas == 1 && pool.Goal > 1 }

// redundancyProblems raises the alarm about each pool that is waiting for more than one replica.
func (p *problems) redundancyProblems() {
	for _, pool := range p.Cluster.Pools {
		if unreplicated(pool) && slices.ContainsFunc(p.Cluster.Chunkservers, func(c topology.Chunkserver) bool { return c.Pool == pool.Name }) {
			p.raise(alarm.NoRedundancy, alarm.With{"pool": pool.Name})
			p.advise(p.growthRemedy(pool))
		}
	}
}

// growthRemedy says what a pool that is below its goal needs for two more replicas.
func (p *cluster) growthRemedy(pool topology.Pool) action.Remedy {
	g := placement.Grow(p.Cluster.Placement, pool.Name)
	next := pool.Replicas + 2
	switch lack := next - len(g.Zones); {
	case lack > 0:
		steps := p.witnessRemedy(pool, g.Zones).Or(action.Remedy{addMachines(lack, next)})
		if pool.Name != defaultPool {
			steps = append(steps, action.Format("Give the disks --pool %s.", names.Shell(pool.Name)))
		}
		if spare := p.spareZones(pool.Name); len(spare) > 0 {
			steps = append(steps, action.Format("Until then the disks in zone %s stay empty, so that their failure loses nothing.", strings.Join(spare, ", ")))
		}
		return append(steps, action.Format("To stay at %d %s instead, run %s.",
			pool.Replicas, one(pool.Replicas, "replica", "replicas"), action.PoolReplicas.With(pool.Name, pool.Replicas).If(action.Otherwise)))
	case g.Stored > g.Fits:
		return action.Remedy{action.Format("Add disks to the smallest zones, or delete data: the pool stores %s, but with %d replicas only %s fit below %d %% of its disks. "+
			"It goes to %d replicas by itself when they fit.", format.RoundedSize(g.Stored), next, format.RoundedSize(g.Fits), placement.JobShare, next)}
	}
	return action.Remedy{action.Format("Wait a few seconds: the pool has disks in %d zones, and is about to go to %d replicas.", len(g.Zones), next)}
}

// addMachines says how a pool gets the zones that it lacks for a number of replicas.
func addMachines(lack, replicas int) action.Text {
	return action.Format("Add %s (%s prints the command): the pool then goes to %d replicas by itself.",
		one(lack, "one more machine with a disk, in a zone of its own", fmt.Sprintf("%d more machines with disks, each in a zone of its own", lack)),
		action.MachineToken, replicas)
}

// witnessRemedy returns the next steps for a pool with one replica that is at most one machine away from the layout for two:
// disks in two zones, and a witness. Otherwise it is empty. zones are those of the pool's working disks.
func (p *cluster) witnessRemedy(pool topology.Pool, zones []string) action.Remedy {
	elsewhere := func(c topology.Chunkserver) bool {
		return c.Pool == pool.Name && !c.Draining && !slices.Contains(zones, c.Zone)
	}
	if pool.Replicas != 1 || slices.ContainsFunc(p.Cluster.Chunkservers, elsewhere) { // that disk may only be restarting
		return nil
	}
	switch witness, lack := p.witnessBeside(zones); {
	case len(zones) == 2 && witness != nil && lack <= 0:
		return action.Remedy{
			action.Format("Choose 2 replicas, which the disks in two zones and the witness %s allow: %s.", witness.GetName(), action.PoolReplicas.With(pool.Name, 2)),
			action.Format("For 3 replicas instead, add a third machine with disks, in a zone of its own (%s).", action.MachineToken.If(action.Otherwise)),
		}
	case len(zones) == 2 && lack == 1:
		return action.Remedy{action.Format("Add a third machine, in a zone of its own. One with disks is safer, and the pool then goes to 3 replicas by itself (%s). "+
			"A witness needs no disks, and lets you choose 2 replicas: for that, run %s instead.", action.MachineToken, action.WitnessToken.If(action.Otherwise))}
	case len(zones) == 1 && witness != nil:
		return action.Remedy{action.Format("Add a second machine with disks, in a zone of its own (%s). With the witness %s, you can then choose 2 replicas.",
			action.MachineToken, witness.GetName())}
	}
	return nil
}

// witnessBeside returns a witness outside the zones, or nil, and the number of zones that etcd lacks for two replicas.
func (p *cluster) witnessBeside(zones []string) (witness *metav1.Machine, lack int) {
	var etcdZones []string
	for _, m := range p.Machines() {
		runsEtcd := slices.ContainsFunc(m.GetKnownDaemons(), func(d *metav1.MachineDaemon) bool { return d.GetRole() == clusterview.RoleEtcd })
		if !runsEtcd || !m.GetSupervised() || m.GetLeaving() || m.GetZone() == "" {
			continue
		}
		etcdZones = append(etcdZones, m.GetZone())
		if inventory.OnlyMetaserver(m.GetRoles()) && !slices.Contains(zones, m.GetZone()) {
			witness = m
		}
	}
	return witness, etcdmembers.Wanted - len(distinct(etcdZones))
}

// twoZonesAdvice returns how a new pool can do with two replicas, if it wants more and the cluster has disks in only two zones.
func (p *cluster) twoZonesAdvice(pool string, replicas int) (advice action.Text, ok bool) {
	zones := p.diskZones()
	if replicas <= 2 || len(zones) != 2 || slices.ContainsFunc(p.Cluster.Copysets, func(c topology.Copyset) bool { return c.Record.Pool == pool }) {
		return advice, false
	}
	choose := action.PoolReplicas.With(pool, 2)
	switch witness, lack := p.witnessBeside(zones); {
	case witness != nil && lack <= 0:
		return action.Format("The cluster has disks in two zones and the witness %s, so choose 2 replicas (%s).", witness.GetName(), choose), true
	case lack == 1:
		return action.Format("The cluster has disks in only two zones. Add a machine with disks (%s), or add a witness (%s) and choose 2 replicas (%s).",
			action.MachineToken, action.WitnessToken.If(action.Otherwise), choose.If(action.Otherwise)), true
	}
	return advice, false
}

// defaultPool is the pool of a chunkserver that names none.
const defaultPool = "default"

// spareZones returns the zones of a pool whose disks stay empty, sorted by name.
func (p *cluster) spareZones(pool string) (zones []string) {
	for _, s := range p.Cluster.Placement.Servers {
		if s.Pool == pool && s.Spare && s.Up && !s.Draining {
			zones = append(zones, s.Zone)
		}
	}
	slices.Sort(zones)
	return slices.Compact(zones)
}

// growthProblems raises the alarm about each pool that is gaining its replicas unhindered. It returns those of the
// degraded copysets that the alarms do not cover.
func (p *problems) growthProblems(degraded []layout.CopysetID) []layout.CopysetID {
	for _, pool := range p.Cluster.Pools {
		if pool.Goal == 0 {
			continue
		}
		vs := p.violationsWhere(func(v placement.Violation) bool {
			return v.Pool == pool.Name && v.Rule == placement.RuleReplicas && v.Peer == 0
		})
		growing := func(id layout.CopysetID) bool {
			c := p.copysets[id]
			return c.Record.Pool == pool.Name && c.Live == c.Voters && (c.Record.Op == nil || c.Record.Op.OldPeer == 0)
		}
		if len(vs) == 0 || !slices.ContainsFunc(degraded, growing) || clusterview.MostUrgent(vs).Blocker != placement.Unblocked {
			continue
		}
		p.raise(alarm.PoolGrowing, alarm.With{"pool": pool.Name, "count": pool.Replicas})
		p.advise(p.remedy(vs))
		degraded = slices.DeleteFunc(degraded, growing)
	}
	return degraded
}
