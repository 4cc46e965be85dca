package catalog

import (
	"context"
	"math"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
)

// checkOvercommit returns an error if more provisioned bytes would take a pool above its limit. Volumes in the trash do
// not count. The caller holds the turn.
func (vs *Volumes) checkOvercommit(pool string, more int64) error {
	limit, capacity := vs.cat.o.Space.Overcommit(pool)
	if limit == 0 {
		return nil
	}
	if capacity == 0 {
		return apierr.New(apierr.Exhausted, "pool %q has an overcommit limit and no usable capacity: start its chunkservers (ashlar chunkserver list)", pool)
	}
	provisioned := float64(more)
	for _, v := range vs.mu.records {
		if v.Pool == pool && !v.Deleting || v.Move.Running() && v.Move.Pool == pool {
			provisioned += float64(v.Size)
		}
	}
	if provisioned <= limit*float64(capacity) {
		return nil
	}
	needed := math.Floor(provisioned/float64(capacity)*100+1) / 100
	return apierr.New(apierr.Exhausted, "the volumes of pool %q would total more than %g times its usable capacity of %s: delete a volume, "+
		"add chunkservers, or raise the limit (ashlar pool set %s --overcommit-max %.2f)", pool, limit, format.RoundedSize(capacity), names.Shell(pool), needed)
}

// provision is checkOvercommit for a change that x makes. It also counts the earlier ones in x. The caller holds the turn.
func (vs *Volumes) provision(x *metastore.Tx, pool string, more int64) error {
	if vs.provisioning.in != x {
		vs.provisioning.in, vs.provisioning.bytes = x, map[string]int64{}
	}
	vs.provisioning.bytes[pool] += more
	return vs.checkOvercommit(pool, vs.provisioning.bytes[pool])
}

// WhileEmpty calls f if a pool has no volume, not even a deleted one. No volume is created until f returns.
func (vs *Volumes) WhileEmpty(ctx context.Context, pool string, f func() error) error {
	return vs.cat.w.Update(ctx, func(*metastore.Tx) error {
		for v := range vs.all() {
			switch {
			case v.Move.Running() && v.Move.Pool == pool:
				return apierr.New(apierr.Precondition, "volume %q is moving to pool %q: cancel that first (ashlar volume move %[1]s --cancel)", v.Name, pool)
			case v.Pool != pool:
			case v.Deleting:
				return apierr.New(apierr.Precondition, "volume %q of pool %q is still being deleted: keep the pool's chunkservers running, and retry in a moment", v.Name, pool)
			case v.Trash != nil:
				return apierr.New(apierr.Precondition, "volume %q of pool %q is in the trash: purge it first (ashlar volume purge %d)", v.Name, pool, v.ID)
			default:
				return apierr.New(apierr.Precondition, "pool %q has the volume %q: move its volumes to another pool (ashlar volume move %[2]s --pool POOL), "+
					"or delete them (ashlar volume delete %[2]s --now)", pool, v.Name)
			}
		}
		return f()
	})
}
