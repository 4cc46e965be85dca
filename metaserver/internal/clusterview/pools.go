package clusterview

import (
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// Pools converts the pools to API messages, in the order of Cluster.Pools. health.Pools adds their warnings.
func (p *View) Pools() []*metav1.Pool {
	var out []*metav1.Pool
	byName := map[string]*metav1.Pool{}
	usable := placement.LastingSpace(p.Cluster.Placement)
	for _, pool := range p.Cluster.Pools {
		m := &metav1.Pool{
			Name: pool.Name, Replicas: uint32(pool.Replicas), Explicit: pool.Explicit, OvercommitMax: pool.OvercommitMax,
			UsableFree: usable[pool.Name].Free, UsableCapacity: usable[pool.Name].Capacity, Zones: p.Zones(pool.Name),
			UsableUnknown: p.usableUnknown(pool.Name, usable[pool.Name].Capacity), BackupSharePercent: pool.BackupSharePercent(),
			ReserveVolumes: pool.ReserveVolumes, Healing: p.Healing(pool.Name),
		}
		if pool.Replicas < pool.Goal {
			m.ReplicasGoal = uint32(pool.Goal)
		}
		out = append(out, m)
		byName[pool.Name] = m
	}
	for _, c := range p.Cluster.Chunkservers {
		byName[c.Pool].Chunkservers++
	}
	for _, v := range p.Catalog.Volumes {
		if m := byName[v.Pool]; m != nil && !v.Deleting {
			m.Volumes++
			m.Provisioned += uint64(v.Size)
		}
	}
	for _, c := range p.Cluster.Copysets {
		m := byName[c.Record.Pool]
		m.Copysets++
		m.OneCopySinceUnixMs = earliest(m.GetOneCopySinceUnixMs(), p.OneCopySince(c))
		// A move has one voter more or fewer for a moment.
		switch n, settled := uint32(c.Voters), uint32(topology.SettledVoters(c.Record)); {
		case max(n, settled) < m.Replicas || n < settled && c.Record.Op.OldPeer == 0:
			m.CopysetsBelow++
		case min(n, settled) > m.Replicas || n > settled && c.Record.Op.NewPeer == 0:
			m.CopysetsAbove++
		}
	}
	return out
}

// Zones returns the zones of a pool that have a working chunkserver that is not being drained, sorted by name. Early in
// a term, every chunkserver counts as up.
func (p *View) Zones(pool string) (zones []string) {
	for _, c := range p.Cluster.Chunkservers {
		working := (c.Up || p.young) && c.DiskError == ""
		if c.Pool == pool && working && !c.Draining {
			zones = append(zones, c.Zone)
		}
	}
	slices.Sort(zones)
	return slices.Compact(zones)
}
