package namespace

import (
	"context"

	"github.com/ashlar-storage/ashlar/metaserver/internal/clones"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/refuse"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// cloned implements clones.Volumes.
type cloned struct {
	Space
	n *Namespace
}

func (c cloned) Named(name string) (*clones.Volume, error) {
	v, err := c.n.Volumes.named(name)
	switch {
	case err != nil:
		return nil, err
	case v.Doubt == DoubtDeleted:
		return nil, refuse.As(refuse.State, "volume %q went for good after the records were saved, and its data are gone", v.Name)
	}
	out := c.Get(v.ID)
	return out, out.Reconciled()
}

func (c cloned) Get(id layout.VolumeID) *clones.Volume {
	s := snapshotted{c.n}.Get(id)
	if s == nil {
		return nil
	}
	v := c.n.Volumes.any(id)
	return &clones.Volume{Volume: s, Access: v.Access, State: v.Clone}
}

func (c cloned) Add(x *metastore.Tx, name string, m *layout.Map, s clones.State) (layout.VolumeID, error) {
	vs, from := c.n.Volumes, c.n.Volumes.get(m.Volume)
	rec, err := vs.vacant(name, s.Request)
	if rec == nil && err == nil {
		rec = &VolumeRecord{
			Name: name, Pool: from.Pool, Size: m.Size, ChunkSize: m.ChunkSize, StripeUnit: m.StripeUnit, StripeCount: m.StripeCount,
			Ranges: m.Ranges, LogicalBlock: from.LogicalBlock, Request: s.Request, Clone: s,
		}
		err = vs.add(x, rec)
	}
	if err != nil {
		return 0, err
	}
	return rec.ID, nil
}

func (c cloned) Put(x *metastore.Tx, id layout.VolumeID, change clones.Change) {
	next := new(*c.n.Volumes.any(id))
	if change.Fence {
		next = c.n.Access.nextRights(id)
		x.Apply(c.n.revoker.Wake)
	}
	if next.Clone = change.State; change.Size != 0 {
		next.Size, next.DataEnd = change.Size, 0
	}
	c.n.Volumes.put(x, next)
}

func (c cloned) Fenced(ctx context.Context, id layout.VolumeID) (bool, error) {
	return c.n.Access.AwaitRaised(ctx, id)
}

func (c cloned) Reconcile(ctx context.Context, id layout.VolumeID) { c.n.Restores.request(ctx, id) }

// followLocked tells the parts that follow the bases and the work of volumes of a new record. old may be nil.
func (n *Namespace) followLocked(old, v *VolumeRecord) {
	var was, now clones.State
	if old != nil && !old.Deleting {
		was = old.Clone
	}
	if !v.Deleting {
		now = v.Clone
	}
	n.Snapshots.Use(was.Bases(), now.Bases())
	n.awaited.Change(was.Awaited(), now.Awaited())
	if v.Trash != nil || v.reconciling() {
		now = clones.State{} // the work resumes afterwards
	}
	n.Clones.Follow(v.ID, now)
}

// unawaited refuses the deletion of a volume while a clone is made from it, or while it is rolled back. A volume that goes for
// good need not be rolled back to the end. The caller holds the turn.
func (n *Namespace) unawaited(v *VolumeRecord, forGood bool) error {
	users := 0
	for _, count := range n.awaited[v.ID] {
		users += count
	}
	if forGood && v.Clone.Work.Kind == clones.Rollback {
		users -= len(v.Clone.Awaited())
	}
	if users > 0 {
		return refuse.As(refuse.State, "a clone or a rollback from a snapshot of volume %q is under way: try again in a moment", v.Name)
	}
	return nil
}
