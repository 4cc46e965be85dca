package health

import (
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// Pools returns the pools as API messages, with their warnings.
func Pools(v *clusterview.View) []*metav1.Pool {
	p := newCluster(v)
	stored := map[string]uint64{}
	for _, c := range p.Cluster.Copysets {
		stored[c.Record.Pool] += c.Taken()
	}

	out := v.Pools()
	for i, pool := range p.Cluster.Pools {
		m := out[i]
		if pool.Replicas < pool.Goal {
			m.Warnings = []string{p.growthRemedy(pool).Plain()}
		}
		m.Warnings = append(m.Warnings, p.poolWarnings(m, stored[pool.Name])...)
	}
	return out
}

// poolWarnings returns what a pool lacks for its replica count. stored is the size of one replica of its data.
func (p *cluster) poolWarnings(m *metav1.Pool, stored uint64) (out []string) {
	if have, need := len(m.Zones), int(m.Replicas); have < need {
		out = append(out, p.zonesLacking(m.Name, have, need).Plain())
	}
	if p.young && slices.ContainsFunc(p.Cluster.Chunkservers, func(c topology.Chunkserver) bool { return c.Pool == m.Name && !c.Heard }) {
		return append(out, "This metaserver has just become active, and the usable space lacks the disks that have not reported yet.")
	}
	if fits := m.UsableCapacity / 100 * placement.JobShare; m.CopysetsBelow > 0 && stored > fits {
		out = append(out, fmt.Sprintf("Pool %q stores %s, but with %d replicas only %s fit below %d %% of its disks. Add disks or delete data.",
			m.Name, format.RoundedSize(stored), m.Replicas, format.RoundedSize(fits), placement.JobShare))
	}
	return out
}

// zonesLacking says that a pool has fewer zones than replicas, and what to do.
func (p *cluster) zonesLacking(pool string, have, need int) action.Text {
	lack := action.Words(fmt.Sprintf("Pool %q has working disks in %d %s, and needs %d for its replicas.", pool, have, one(have, "zone", "zones"), need))
	advice, two := p.twoZonesAdvice(pool, need)
	switch {
	case !two:
		advice = action.Format("Add disks to this pool in %d more %s.", need-have, one(need-have, "zone", "zones"))
	case have < 2:
		advice = action.Format("%s Then add disks to this pool in each zone that has none.", advice)
	}
	return action.Format("%s %s", lack, advice)
}
