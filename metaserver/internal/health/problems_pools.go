package health

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// poolProblems raises the alarms about the rules of pools. copysetProblems covers missing replicas, and drainProblems
// those on draining disks.
func (p *problems) poolProblems() {
	broken := func(rule placement.Rule) (vs []placement.Violation, ids []layout.CopysetID, example placement.Violation) {
		vs = p.violationsWhere(func(v placement.Violation) bool { return v.Rule == rule && v.Blocker != placement.NoQuorum })
		if len(vs) == 0 {
			return nil, nil, example
		}
		for _, v := range vs {
			ids = append(ids, v.Copyset)
		}
		slices.Sort(ids)
		return vs, slices.Compact(ids), clusterview.MostUrgent(vs)
	}
	if vs, ids, v := broken(placement.RuleZones); vs != nil {
		p.raise(alarm.ZoneShared, alarm.With{"copysets": copysets(ids), "zone": p.Servers[v.Chunkserver].Zone})
		p.advise(p.remedy(vs))
	}
	if vs, ids, v := broken(placement.RulePool); vs != nil {
		p.raise(alarm.WrongPool, alarm.With{"copysets": copysets(ids), "chunkserver": v.Chunkserver, "other": p.Servers[v.Chunkserver].Pool, "pool": v.Pool})
		p.advise(p.remedy(vs))
	}
	if vs, ids, v := broken(placement.RuleSurplus); vs != nil {
		p.raise(alarm.Surplus, alarm.With{"copysets": copysets(ids), "pool": v.Pool, "count": p.Cluster.Placement.Pools[v.Pool].Replicas})
		p.advise(p.remedy(vs))
	}
	p.redundancyProblems()
	for _, pool := range p.Cluster.Pools {
		if p.belowSetting(pool) {
			p.raise(alarm.PoolBelowSetting, alarm.With{"pool": action.Name(pool.Name), "count": pool.Replicas, "replicas": p.Cluster.Replicas})
			p.advise(action.Remedy{
				action.Format("Add the replicas (%s).", action.PoolReplicas.With(pool.Name, p.Cluster.Replicas)),
				action.Format("To keep the count, set replicas: %d for the metadata services.", pool.Replicas),
			})
		}
	}
}

// belowSetting reports whether the metaserver's setting asks for more replicas than a pool has, and no administrator
// has chosen the pool's count.
func (p *cluster) belowSetting(pool topology.Pool) bool {
	return !pool.Explicit && max(pool.Replicas, pool.Goal) < p.Cluster.Replicas
}

// drainProblems raises the alarms about the drain of a chunkserver that is up.
func (p *problems) drainProblems(c topology.Chunkserver) {
	if !c.Draining || c.DiskError != "" {
		return
	}
	if c.Copysets == 0 {
		p.checkProblems(c)
		return
	}
	vs := p.violationsOn(c.ID)
	if len(vs) > 0 && !slices.Contains([]placement.Blocker{placement.Unblocked, placement.ReplicasBehind}, clusterview.MostUrgent(vs).Blocker) {
		p.raise(alarm.DrainStuck, alarm.With{"chunkserver": c.ID, "disk": diskName(c), "count": c.Copysets, "cause": clusterview.Obstacle(clusterview.MostUrgent(vs))})
	} else {
		p.raise(alarm.Draining, alarm.With{"chunkserver": c.ID, "disk": diskName(c), "count": c.Copysets})
	}
	p.advise(p.remedy(vs))
}

// noCopysetsRemedy returns what a cluster without copysets lacks, or nothing if they are about to be created.
func (p *cluster) noCopysetsRemedy() action.Remedy {
	for _, pool := range p.Cluster.Pools {
		if have := len(p.Zones(pool.Name)); have > 0 && have < pool.Replicas {
			return action.Remedy{
				p.zonesLacking(pool.Name, have, pool.Replicas),
				action.Format("Or lower the replica count (%s).", action.PoolReplicas.With(pool.Name, have-1+have%2).If(action.Otherwise)),
			}
		}
	}
	return nil
}

// poolNotes returns notes about pools whose count differs from the metaserver's setting, or that lack zones for their
// first copysets.
func (p *cluster) poolNotes() (out []action.Text) {
	filled := map[string]bool{}
	for _, c := range p.Cluster.Copysets {
		filled[c.Record.Pool] = true
	}
	for _, pool := range p.Cluster.Pools {
		switch {
		case unreplicated(pool): // an alarm
		case pool.Replicas < pool.Goal:
			out = append(out, action.Format("Pool %q has %d of %d replicas. %s", pool.Name, pool.Replicas, pool.Goal, p.growthRemedy(pool).Text()))
		case pool.Replicas != p.Cluster.Replicas && pool.Replicas != 2 && !p.belowSetting(pool): // the setting cannot be 2
			out = append(out, action.Format("Pool %q has a replica count of %d. The setting replicas: %d applies only to new pools; "+
				"change a pool with %s.", pool.Name, pool.Replicas, p.Cluster.Replicas, action.PoolSetAny))
		}
		if filled[pool.Name] || len(filled) == 0 {
			continue
		}
		if have := len(p.Zones(pool.Name)); have < pool.Replicas {
			out = append(out, p.zonesLacking(pool.Name, have, pool.Replicas))
		}
	}
	return first(out, listMax)
}

// forecastProblems raises the alarms about pools that will soon be full. A pool that is full has the alarms of its
// disks instead.
func (p *problems) forecastProblems() {
	for _, u := range p.FillingPools(p.m.Forecasts) {
		p.raise(alarm.PoolFilling, alarm.With{
			"pool": u.GetPool(), "free": format.EstimatedSize(u.GetFree()), "growth": format.EstimatedSize(u.GetTrend().GetBytesPerDay()),
			"time": hours(time.Duration(u.GetTrend().GetFullInSeconds()) * time.Second),
		})
	}
}

// healingProblems raises the alarms about pools that hold too much to heal after the loss of a machine.
func (p *problems) healingProblems() {
	for _, pool := range p.Cluster.Pools {
		if !p.TooFullToHeal(pool.Name) {
			continue
		}
		h := p.Healing(pool.Name)
		p.raise(alarm.PoolTooFullToHeal, alarm.With{
			"pool": pool.Name, "used": format.EstimatedSize(h.GetInUse()), "limit": format.EstimatedSize(h.GetLimit()),
			"size": format.EstimatedSize(h.GetInUse() - h.GetLimit()), "server": h.GetMachine(),
		})
	}
}
