package clusterview

import (
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// Pools converts the pools to API messages.
func (p *View) Pools() []*metav1.Pool {
	var out []*metav1.Pool
	byName := map[string]*metav1.Pool{}
	usable := placement.UsableSpace(p.Cluster.Placement)
	for _, pool := range p.Cluster.Pools {
		m := &metav1.Pool{
			Name: pool.Name, Replicas: uint32(pool.Replicas), Explicit: pool.Explicit, OvercommitMax: pool.OvercommitMax,
			UsableFree: usable[pool.Name].Free, UsableCapacity: usable[pool.Name].Capacity, Zones: p.zones(pool.Name),
			UsableUnknown: p.usableUnknown(pool.Name, usable[pool.Name].Capacity), BackupSharePercent: pool.BackupSharePercent(),
		}
		if pool.Replicas < pool.Goal {
			m.ReplicasGoal, m.Warnings = uint32(pool.Goal), []string{p.growthRemedy(pool).Plain()}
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
	stored := map[string]uint64{}
	for _, c := range p.Cluster.Copysets {
		m := byName[c.Record.Pool]
		m.Copysets++
		stored[m.Name] += c.Bytes
		// A move has one voter more or fewer for a moment.
		switch n, settled := uint32(c.Voters), uint32(topology.SettledVoters(c.Record)); {
		case max(n, settled) < m.Replicas || n < settled && c.Record.Op.OldPeer == 0:
			m.CopysetsBelow++
		case min(n, settled) > m.Replicas || n > settled && c.Record.Op.NewPeer == 0:
			m.CopysetsAbove++
		}
	}
	for _, m := range out {
		m.Warnings = append(m.Warnings, p.poolWarnings(m, stored[m.Name])...)
	}
	return out
}

// zones returns the zones of a pool that have a working chunkserver that is not being drained, sorted by name. Early in
// a term, every chunkserver counts as up.
func (p *View) zones(pool string) (zones []string) {
	for _, c := range p.Cluster.Chunkservers {
		if c.Pool == pool && (c.Up || p.young) && !c.Draining && c.DiskError == "" {
			zones = append(zones, c.Zone)
		}
	}
	slices.Sort(zones)
	return slices.Compact(zones)
}

// poolWarnings returns what a pool lacks for its replica count. stored is the size of one replica of its data.
func (p *View) poolWarnings(m *metav1.Pool, stored uint64) (out []string) {
	if have, need := len(m.Zones), int(m.Replicas); have < need {
		out = append(out, zonesLacking(m.Name, have, need))
	}
	if p.young && slices.ContainsFunc(p.Cluster.Chunkservers, func(c topology.Chunkserver) bool { return c.Pool == m.Name && !c.Heard }) {
		return append(out, "This metaserver has just become active, and the usable space lacks the disks that have not reported yet.")
	}
	if fits := m.UsableCapacity / 100 * placement.FullShare; m.CopysetsBelow > 0 && stored > fits {
		out = append(out, fmt.Sprintf("Pool %q stores %s, but with %d replicas only %s fit below %d %% of its disks. Add chunkservers or delete data.",
			m.Name, format.RoundedSize(stored), m.Replicas, format.RoundedSize(fits), placement.FullShare))
	}
	return out
}

// zonesLacking says that a pool has fewer zones than replicas, and what to do.
func zonesLacking(pool string, have, need int) string {
	return fmt.Sprintf("Pool %q has working chunkservers in %d %s, and needs %d for its replicas. Start chunkservers of this pool in %d more %s.",
		pool, have, one(have, "zone", "zones"), need, need-have, one(need-have, "zone", "zones"))
}
