package clusterview

import (
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// Healing returns how much a pool may hold and still heal. It returns nil until the disks have had time to report.
func (p *View) Healing(pool string) *metav1.Healing {
	h, ok := p.healing()[pool]
	if !ok || p.young {
		return nil
	}
	return &metav1.Healing{Possible: h.Possible, Limit: h.Limit, InUse: h.Taken, Machine: h.Machine}
}

// TooFullToHeal reports whether a pool is above its healing limit. It is false while the sizes of its copysets are only
// estimates, and while lost replicas are missing: the limit then counts a second loss, and the first has its own alarms.
func (p *View) TooFullToHeal(pool string) bool {
	if h := p.Healing(pool); !h.GetPossible() || h.GetInUse() <= h.GetLimit() {
		return false
	}
	cl := p.Cluster.Placement
	estimated := slices.ContainsFunc(p.Cluster.Copysets, func(c topology.Copyset) bool { return c.Record.Pool == pool && c.Estimated })
	return !estimated && !slices.ContainsFunc(p.Violations(), func(v placement.Violation) bool {
		disk := cl.Servers[v.Chunkserver]
		return v.Pool == pool && v.Rule == placement.RuleReplicas && (v.Running || disk != nil && !disk.Stays(cl.Limits))
	})
}
