package topology

import (
	"context"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
)

// goal returns the Goal of a pool whose count no administrator has chosen.
func (ps *Pools) goal() int {
	if !ps.t.o.GrowReplicas {
		return 0
	}
	return ps.t.o.Arrange.Replicas
}

// fresh returns p with the count of a pool that has no copysets yet. zones are those of its working chunkservers.
func (ps *Pools) fresh(p Pool, zones map[string]bool) Pool {
	p.Replicas, p.Goal = ps.t.o.Arrange.Replicas, ps.goal()
	if p.Goal > 0 {
		p.Replicas = min(placement.OddAtMost(len(zones)), p.Goal)
	}
	return p
}

// grow raises the counts of the pools that are below their goal, as far as their zones allow, and reports whether it
// has raised one.
func (ps *Pools) grow(ctx context.Context, cl *placement.Cluster) (grown bool, err error) {
	for name, was := range cl.Pools {
		if was.Replicas >= was.Goal {
			continue
		}
		g := placement.Grow(cl, name)
		if g.Replicas == was.Replicas {
			continue
		}
		err := ps.t.w.Update(ctx, func(x *metastore.Tx) error {
			if p, ok := ps.mu.records[name]; ok && p.Replicas == was.Replicas && p.Goal == was.Goal { // else an administrator was faster
				p.Replicas = g.Replicas
				ps.put(x, p)
				x.Apply(func() {
					grown = true
					ps.t.planner.hurryLocked()
					ps.t.o.Log.Info("pool grows", zap.String("pool", name), zap.Int("replicas", g.Replicas), zap.Strings("zones", g.Zones))
				})
			}
			return nil
		})
		if err != nil {
			return grown, err
		}
	}
	return grown, nil
}
