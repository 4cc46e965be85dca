package snapshots

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// undecidedMax is how long a rollback keeps hosts waiting for a copyset before it is aborted.
const undecidedMax = 20 * time.Second

// rollbackCall is the prefix of the call id for the snapshot that a rollback takes.
// This is hidden state: see metaserver/DESIGN.md.
const rollbackCall = "rollback "

// RollbackRequest asks to roll some volumes back together. KeepAs may be empty. Call identifies the call.
type RollbackRequest struct {
	Volumes      []RollbackVolume
	KeepAs, Call string
	// Unused returns an error if hosts are using one of the volumes.
	Unused func(ctx context.Context, ids []layout.VolumeID, names []string) error
	// CheckForeign returns an error if a volume cannot get the content of another one or of a backup now. It is called with the
	// turn or the lock held.
	CheckForeign func(to *Origin) error
}

// plannedRollback is a volume with the Work that rolls it back.
type plannedRollback struct {
	*CloneVolume
	work Work
}

func (c *Clones) planned(q *RollbackRequest) ([]plannedRollback, error) {
	c.o.Writer.RLock()
	defer c.o.Writer.RUnlock()
	return c.plan(q)
}

// plan checks that a rollback may start. The caller holds the turn or the lock.
func (c *Clones) plan(q *RollbackRequest) ([]plannedRollback, error) {
	if err := checkGroup(len(q.Volumes)); err != nil {
		return nil, err
	}
	var all []plannedRollback
	var ids []layout.VolumeID
	var names []string
	now := c.o.Now()
	for i := range q.Volumes {
		v, to, err := c.rollbackOrigin(&q.Volumes[i])
		if err == nil && to.Foreign(v.Map) {
			err = q.CheckForeign(&to)
		}
		if err == nil {
			err = c.admitRollback(v, &to)
		}
		if err != nil {
			return nil, err
		}
		w := Work{Kind: WorkRollback, StartedUnixMs: now.UnixMilli(), To: to}
		if v.Work.Kind == WorkFlatten {
			w.Flattening = true
			w.Done = v.Work.Done
		}
		all = append(all, plannedRollback{v, w})
		ids = append(ids, v.Map.Volume)
		names = append(names, v.Name)
	}

	keepAs := cmp.Or(q.KeepAs, c.o.Snapshots.freeName("before-rollback-"+now.UTC().Format("20060102-150405"), ids...))
	if _, err := c.o.Snapshots.creator.admit(&CreateRequest{Volumes: names, Name: keepAs, Rollback: true}); err != nil {
		return nil, keeps(err)
	}
	for i := range all {
		all[i].work.KeepAs = keepAs
		if len(all) > 1 {
			all[i].work.Group = ids
		}
	}
	return all, nil
}

// admitRollback returns an error if the state of a volume forbids its rollback.
func (c *Clones) admitRollback(v *CloneVolume, to *Origin) error {
	if err := c.o.Volumes.Admit(v.Map.Volume, OpRollback); err != nil {
		return err
	}
	switch {
	case v.Work.Kind == WorkEndFill:
		return apierr.New(apierr.Precondition, "the fill of volume %q is just ending: try again in a moment", v.Name)
	case v.Filling() && to.Foreign(v.Map): // its own snapshots are from before the fill, so they undo it
		return apierr.New(apierr.Precondition, "volume %q is being filled, so its present content could not be kept: wait for that "+
			"(ashlar volume fill %[1]s --wait), or first roll it back to one of its own snapshots", v.Name)
	case len(v.Origin.Bases) >= undoDepthMax:
		return apierr.New(apierr.Exhausted, "volume %q inherits through %d snapshots, so this rollback could not be undone: "+
			"flatten the volume first (ashlar volume flatten %[1]s --wait)", v.Name, len(v.Origin.Bases))
	}
	return nil
}

// keeps wraps the rejection of a snapshot to explain why it prevents a rollback.
func keeps(err error) error {
	if r := new(apierr.Error); errors.As(err, &r) {
		return apierr.New(r.Kind, "cannot take the snapshot that preserves the current content before a rollback: %s", r.Text)
	}
	return err
}

// Rollback takes one snapshot of some volumes, and then gives each the content and size of its source. It stops a flatten or a
// fill in progress. If ctx is done first, the rollback continues, and a retry of the call waits for it.
func (c *Clones) Rollback(ctx context.Context, q *RollbackRequest) (ids []layout.VolumeID, err error) {
	var names []string
	for i := range q.Volumes {
		names = append(names, q.Volumes[i].Name)
	}
	if ids := c.Begun(names, q.Call); ids != nil {
		return ids, c.Await(ctx, ids, q.Call)
	}
	checked, err := c.planned(q)
	if err != nil {
		return nil, err
	}
	for _, v := range checked {
		ids = append(ids, v.Map.Volume)
	}
	if err := q.Unused(ctx, ids, names); err != nil {
		return nil, err
	}
	for _, v := range checked {
		if err := c.reach(ctx, v.Map, &v.work.To); err != nil {
			return nil, err
		}
	}
	err = c.o.Writer.Update(ctx, func(x *metastore.Tx) error {
		all, err := c.plan(q)
		for i, v := range all {
			if v.Map.Volume != ids[i] {
				return apierr.New(apierr.Precondition, "the name %q now belongs to another volume: nothing was changed", names[i])
			}
			v.Work = v.work
			v.Work.To.Number = c.o.Snapshots.Number(x)
			v.Request = q.Call
			v.Failure = ""
			if err := c.o.Volumes.BeginRollback(x, ids[i], v.CloneState); err != nil {
				return err
			}
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return ids, c.Await(ctx, ids, q.Call)
}

// undecided returns the volumes of a rollback that have yet to be decided, and whether these are all of them.
func (c *Clones) undecided(v *CloneVolume) (group []*CloneVolume, whole bool) {
	if len(v.Work.Group) == 0 {
		return []*CloneVolume{v}, true
	}
	c.o.Writer.RLock()
	defer c.o.Writer.RUnlock()
	for _, id := range v.Work.Group {
		o := c.o.Volumes.Get(id)
		if o != nil && !o.Reconciling && !o.Work.Decided && o.Work.KeepAs == v.Work.KeepAs && slices.Equal(o.Work.Group, v.Work.Group) {
			group = append(group, o)
		}
	}
	return group, len(group) == len(v.Work.Group)
}

// decide takes the snapshot of a rollback once no host can write. If that fails, it aborts the rollback and returns the
// volumes to their hosts. The first volume of a group decides for all, in one transaction.
func (c *Clones) decide(ctx context.Context, v *CloneVolume, age time.Duration) error {
	group, whole := c.undecided(v)
	if len(group) == 0 || group[0].Map.Volume != v.Map.Volume {
		return wait.Sleep(ctx, retryPause)
	}
	fenced := true
	var names []string
	for _, member := range group {
		ok, err := c.o.Volumes.Fenced(ctx, member.Map.Volume)
		if err != nil {
			return err
		}
		names = append(names, member.Name)
		if fenced = ok; !fenced {
			break
		}
	}

	var taken []VolumeSnapshots
	var err error
	switch {
	case !whole:
		err = errors.New("another volume of the group was deleted, or its metadata was restored")
	case fenced:
		call := fmt.Sprint(rollbackCall, v.Work.To.Number)
		taken, err = c.o.Snapshots.Create(ctx, &CreateRequest{Volumes: names, Name: v.Work.KeepAs, Call: call, Rollback: true})
	default:
		err = errors.New("a copyset is not responding, see ashlar cluster status")
		if age < undecidedMax {
			return err
		}
	}
	if metastore.Final(err) || ctx.Err() != nil {
		return cmp.Or(err, ctx.Err())
	}
	return c.advanceAll(ctx, group, func(x *metastore.Tx, next *CloneChange) {
		if err != nil {
			next.State.GiveUp(err.Error())
			return
		}
		// Every copyset has accepted the snapshot's number as new, so a later number is higher than that of every
		// earlier REBASE, even one that is missing from the metadata.
		w := &next.State.Work
		x.Quiet = true
		w.Decided = true
		w.Kept = taken[0].Records[0].Cut
		w.To.Number = c.o.Snapshots.Number(x)
	})
}
