package catalog

import (
	"cmp"
	"context"
	"fmt"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// cloneVolumes implements snapshots.CloneVolumes.
type cloneVolumes struct {
	cat *Catalog
}

func (c cloneVolumes) Named(name string, op Operation) (*snapshots.CloneVolume, error) {
	v, err := c.cat.Volumes.named(name)
	if err != nil {
		return nil, err
	}
	if err := c.cat.Admit(v, op); err != nil {
		return nil, err
	}
	return c.Get(v.ID), nil
}

func (c cloneVolumes) Get(id layout.VolumeID) *snapshots.CloneVolume {
	s := snapshotVolumes(c).Get(id)
	if s == nil {
		return nil
	}
	v := c.cat.Volumes.any(id)
	return &snapshots.CloneVolume{Volume: s, Access: v.Access, LogicalBlock: v.LogicalBlock, CloneState: v.Clone}
}

func (c cloneVolumes) Admit(id layout.VolumeID, op Operation) error {
	return snapshotVolumes(c).Admit(id, op)
}

func (c cloneVolumes) Add(
	x *metastore.Tx, name string, labels map[string]string, reserve *bool, m *layout.Map, s snapshots.CloneState,
) (layout.VolumeID, error) {
	vs, from := c.cat.Volumes, c.cat.Volumes.get(c.cat.Snapshots.OwnerOf(m.Volume))
	rec, err := vs.vacant(name, s.Request)
	if rec == nil && err == nil {
		rec = &VolumeRecord{
			Name: name, Pool: from.Pool, Size: m.Size, ChunkSize: m.ChunkSize, StripeUnit: m.StripeUnit, StripeCount: m.StripeCount,
			Ranges: m.Ranges, LogicalBlock: from.LogicalBlock, Request: s.Request, Clone: s, Labels: labels,
		}
		err = vs.addReserving(x, rec, vs.reservesNew(rec.Pool, reserve))
	}
	if err != nil {
		return 0, err
	}
	return rec.ID, nil
}

func (c cloneVolumes) Put(x *metastore.Tx, id layout.VolumeID, change snapshots.CloneChange) {
	next := new(*c.cat.Volumes.any(id))
	if change.Fence {
		next = c.cat.Access.nextRights(id)
		x.Apply(c.cat.revoker.wake)
	}
	next.Clone = change.State
	if change.Size != 0 {
		next.Size = change.Size
		next.DataEnd = 0
	}
	c.cat.Volumes.put(x, next)
}

func (c cloneVolumes) BeginRollback(x *metastore.Tx, id layout.VolumeID, s snapshots.CloneState) error {
	next := c.cat.Access.nextRights(id)
	next.Clone = s
	if s.Work.To.Foreign(next.layoutMap()) {
		if err := c.cat.Fills.makeRoom(x, next); err != nil {
			return err
		}
	}
	c.cat.Volumes.put(x, next)
	x.Apply(c.cat.revoker.wake)
	return nil
}

func (c cloneVolumes) Described(ctx context.Context, id layout.VolumeID) error {
	return c.cat.Describer.awaitCurrent(ctx, id)
}

func (c cloneVolumes) Fenced(ctx context.Context, id layout.VolumeID) (bool, error) {
	return c.cat.Access.AwaitRaised(ctx, id)
}

func (c cloneVolumes) AdmitFlatten(id layout.VolumeID, need copysetBytes) error {
	v := c.cat.Volumes.any(id)
	if v.Reserved() {
		return nil
	}
	return c.cat.JobSpace.admit("flatten", fmt.Sprintf("the inherited data of volume %q", v.Name), v.Pool, need)
}

func (c cloneVolumes) CheckFlatten(id layout.VolumeID, need copysetBytes) error {
	c.cat.w.RLock()
	v := c.cat.Volumes.any(id)
	c.cat.w.RUnlock()
	if v != nil && v.Reserved() {
		return nil
	}
	return c.cat.JobSpace.checkRest("flatten", need)
}

func (c cloneVolumes) Reconcile(ctx context.Context, id layout.VolumeID) {
	c.cat.Reconciler.request(ctx, id)
}

// followLocked passes a volume's new record to the parts that track its copy, its bases and its operation in
// progress. old may be nil.
func (cat *Catalog) followLocked(old, v *VolumeRecord) {
	var was, now snapshots.CloneState
	if old != nil && !old.Deleting {
		was = old.Clone
	}
	if !v.Deleting {
		now = v.Clone
	}
	if v.Copy != 0 && !v.Deleting {
		cat.Snapshots.SetCopy(v.ID, v.Copy)
	}
	cat.Moves.followLocked(old, v)
	cat.followReserved(old, v)
	cat.Snapshots.Use(was.Bases(), now.Bases())
	cat.awaited.Change(was.Awaited(cmp.Or(old, v).CopyID()), now.Awaited(v.CopyID()))
	cat.Fills.followLocked(v)
	if v.Trash != nil || v.reconciling() {
		now = snapshots.CloneState{} // the operation resumes afterwards
	}
	cat.Clones.Follow(v.ID, now)
}
