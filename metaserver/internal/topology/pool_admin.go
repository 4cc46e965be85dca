package topology

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
)

// Limits of pools.
const (
	poolsMax      = 1000
	replicasMax   = 7
	overcommitMax = 1e6
)

// PoolChange is an administrator's change to a pool. A nil field keeps its value.
type PoolChange struct {
	Name           string
	Replicas       *int
	OvercommitMax  *float64
	BackupShare    *uint32
	ReserveVolumes *bool
	// Create is true if the pool must be new, and false if it must exist.
	Create bool
	// Force confirms that replicas will be deleted.
	Force bool
	// AcceptOneCopy sets Pool.AcceptsOneCopy.
	AcceptOneCopy bool
}

func (q *PoolChange) check() error {
	switch n, ratio := q.Replicas, q.OvercommitMax; {
	case n != nil && (*n < 1 || *n > replicasMax || *n%2 == 0 && *n != 2):
		return apierr.New(apierr.Invalid, "a pool has 1, 2, 3, 5 or 7 replicas, not %d: a write needs a majority, so 4 and 6 survive "+
			"no more failures than 3 and 5", *n)
	case ratio != nil && !(*ratio >= 0 && *ratio <= overcommitMax): // also rejects NaN
		return apierr.New(apierr.Invalid, "%v is not an overcommit limit: expected a ratio up to %.0f, such as 1.5, or 0 for no limit", *ratio, overcommitMax)
	case q.BackupShare != nil && (*q.BackupShare < volumeio.ShareMin || *q.BackupShare > 100):
		return apierr.New(apierr.Invalid, "%d is not a backup share: expected a percentage from %d to 100", *q.BackupShare, volumeio.ShareMin)
	case q.Create:
		return names.Pool(q.Name)
	case n == nil && ratio == nil && q.BackupShare == nil && q.ReserveVolumes == nil && !q.AcceptOneCopy:
		return apierr.New(apierr.Invalid, "nothing to change: specify the replica count, the overcommit limit, the backup share or whether volumes are reserved")
	}
	return nil
}

// Change creates or changes a pool. The planner then adds or removes replicas.
func (ps *Pools) Change(ctx context.Context, q PoolChange) error {
	var p Pool
	err := ps.t.w.Update(ctx, func(x *metastore.Tx) (err error) {
		if p, err = ps.changed(q); err == nil {
			ps.put(x, p)
			x.Apply(ps.t.planner.hurryLocked)
		}
		return err
	})
	if err != nil {
		return err
	}
	ps.t.o.Log.Info("pool set", zap.String("pool", p.Name), zap.Int("replicas", p.Replicas), zap.Float64("overcommit_max", p.OvercommitMax))
	ps.t.wake()
	return nil
}

// changed returns the record that results from q.
func (ps *Pools) changed(q PoolChange) (Pool, error) {
	if err := q.check(); err != nil {
		return Pool{}, err
	}
	ps.mu.RLock()
	defer ps.mu.RUnlock()
	all := ps.all()
	p, exists := all[q.Name]
	switch {
	case q.Create && exists:
		return p, apierr.New(apierr.Exists, "pool %q already exists: change it with ashlar pool set", q.Name)
	case q.Create && len(all) >= poolsMax:
		return p, apierr.New(apierr.Exhausted, "the cluster has reached the limit of %d pools: delete an unneeded pool (ashlar pool delete)", poolsMax)
	case q.Create:
		p = Pool{Name: q.Name, Replicas: ps.t.o.Arrange.Replicas, Explicit: true}
	case !exists:
		return p, NoPool(q.Name)
	}
	if q.Replicas != nil {
		if err := ps.confirmed(p, *q.Replicas); err != nil && !q.Force {
			return p, err
		}
		p.Replicas = *q.Replicas
		p.Explicit = true
		p.Restored = false
		p.Goal = 0
	}
	p.AcceptsOneCopy = p.AcceptsOneCopy || q.AcceptOneCopy
	if q.OvercommitMax != nil {
		p.OvercommitMax = *q.OvercommitMax
	}
	if q.BackupShare != nil {
		p.BackupShare = *q.BackupShare
	}
	if q.ReserveVolumes != nil {
		p.ReserveVolumes = *q.ReserveVolumes
	}
	return p, nil
}

// NoPool returns the error for a pool that does not exist.
func NoPool(name string) error {
	return apierr.New(apierr.NotFound, "there is no pool %q: see ashlar pool list", name)
}

// confirmed returns an error if the count n would delete replicas whose deletion no administrator has confirmed yet.
// The caller holds the lock.
func (ps *Pools) confirmed(p Pool, n int) error {
	if p.Explicit && !p.Restored && n >= p.Replicas {
		return nil
	}
	copysets := 0
	for _, c := range ps.t.Copysets.all() {
		_, returning := c.rec.Returning()
		if c.rec.Pool == p.Name && (SettledVoters(c.rec) > n || returning && n == 1) {
			copysets++
		}
	}
	if copysets == 0 {
		return nil
	}
	effect := fmt.Sprintf("With %d replicas, I/O stops if %d zones fail", n, n/2+1)
	switch n {
	case 1:
		effect = "With one replica, I/O stops whenever a chunkserver is down, and a failed disk or a damaged block loses data permanently"
	case 2:
		effect = "With two replicas, new writes have only one copy while a machine is away, and are lost if that disk fails then"
	}
	return apierr.New(apierr.Precondition, "this deletes replicas of %d copysets in pool %q. %s. To confirm, %s",
		copysets, p.Name, effect, action.ForceSetPool.Say("pass --force"))
}

// checkDelete returns an error if the pool cannot be deleted now.
func (ps *Pools) checkDelete(name string, force bool) error {
	ps.mu.RLock()
	defer ps.mu.RUnlock()
	if _, ok := ps.all()[name]; !ok {
		return NoPool(name)
	}
	for _, c := range ps.t.Copysets.all() {
		for _, id := range c.rec.Involved() {
			if s := ps.t.Chunkservers.get(id); s != nil && c.rec.Holds(id) && (s.rec.Pool == name) != (c.rec.Pool == name) {
				return apierr.New(apierr.Precondition, "chunkserver %d is in pool %q, but has replicas of pool %q: wait until they have moved "+
					"(ashlar cluster tasks), or restart it with its former pool", id, s.rec.Pool, c.rec.Pool)
			}
		}
	}
	servers := ps.servers(name)
	others := slices.DeleteFunc(ps.t.state().Copysets, func(c *placement.CopysetState) bool { return c.Record.Pool == name })
	for _, s := range servers {
		switch now := ps.t.o.Now(); {
		case s.up:
			return apierr.New(apierr.Precondition, "chunkserver %d of pool %q is up: stop all chunkservers of the pool first (ashlar chunkserver list)", s.rec.ID, name)
		case s.beat.IsZero() && ps.t.young(now):
			return ps.t.tooYoung(now)
		}
		if err := Needed(*s.rec, others); err != nil { // it may have been in another pool before
			return err
		}
	}
	if len(servers) > 0 && !force {
		return apierr.New(apierr.Precondition, "this also removes the chunkservers of pool %q (%d in all), whose data directories cannot be used again. "+
			"To confirm, %s", name, len(servers), action.ForceDeletePool.Say("pass --force"))
	}
	return nil
}

// servers returns the chunkservers of a pool, sorted by id. The caller holds the lock.
func (ps *Pools) servers(name string) (out []*server) {
	for _, s := range ps.t.Chunkservers.mu.servers {
		if s.rec.Pool == name {
			out = append(out, s)
		}
	}
	slices.SortFunc(out, func(a, b *server) int { return cmp.Compare(a.rec.ID, b.rec.ID) })
	return out
}

// Delete deletes a pool with its copysets and chunkservers. The caller ensures that it has no volumes.
//
// That may take several transactions. Only the last one carries the call's name, so a retry resumes the deletion.
func (ps *Pools) Delete(ctx context.Context, name string, force bool) error {
	ps.t.ticking.Lock()
	defer ps.t.ticking.Unlock()
	for more := true; more; {
		err := ps.t.w.Update(metastore.WithRequest(ctx, ""), func(x *metastore.Tx) error {
			if err := ps.checkDelete(name, force); err != nil {
				return err
			}
			ps.pin(x, name) // the pool must outlast its members
			more = ps.deleteMembers(x, name)
			return nil
		})
		if err != nil {
			return err
		}
	}
	err := ps.t.w.Update(ctx, func(x *metastore.Tx) error {
		x.Delete(poolTable, name)
		x.Apply(func() { delete(ps.mu.records, name) })
		return nil
	})
	ps.t.o.Changed()
	if err == nil {
		ps.t.o.Log.Info("pool deleted", zap.String("pool", name))
	}
	return err
}

// deleteMembers adds the deletion of a pool's copysets and then its chunkservers to x. It reports whether some did not
// fit.
func (ps *Pools) deleteMembers(x *metastore.Tx, name string) (more bool) {
	ps.mu.RLock()
	defer ps.mu.RUnlock()
	for id, c := range ps.t.Copysets.all() {
		if c.rec.Pool != name {
			continue
		}
		if x.Len() >= recordsMax {
			return true
		}
		x.Delete(copysetTable, key(uint64(id)))
		x.Apply(func() {
			delete(ps.t.Copysets.mu.copysets, id)
			delete(ps.t.Copysets.mu.dirty, id)
			ps.t.Chunkservers.forget(id)
			if m := &ps.t.planner.mu.move; m.copyset == id {
				m.copyset, m.to = 0, 0
			}
		})
	}
	for _, s := range ps.servers(name) {
		if x.Len() >= recordsMax {
			return true
		}
		ps.t.Chunkservers.remove(x, s)
	}
	return false
}

// Overcommit returns a pool's limit on the provisioned size, and the usable capacity of which it is a multiple. The
// ratio is 0 if there is no limit. Early in a term, every chunkserver counts as up.
func (t *Topology) Overcommit(pool string) (ratio float64, capacity uint64) {
	t.w.RLock()
	defer t.w.RUnlock()
	ratio = t.Pools.mu.records[pool].OvercommitMax
	if ratio == 0 {
		return 0, 0
	}
	c := t.state()
	for _, s := range c.Servers {
		s.Up = s.Up || t.young(t.o.Now())
	}
	return ratio, placement.UsableSpace(c)[pool].Capacity
}
