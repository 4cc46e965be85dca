package snapshots

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// CloneDepthMax is the maximum length of a clone's chain of bases.
	CloneDepthMax = 8
	// rollbackDepthMax is the same limit for a rollback. It is higher because a rollback may be urgent, and its
	// snapshot cannot be flattened.
	rollbackDepthMax = 32
	// undoDepthMax is the same limit for undoing a rollback, whose snapshot is one level below the volume.
	undoDepthMax = rollbackDepthMax + 1
	// reachMax bounds the check of the copysets before an operation starts. Callers time out an attempt after 4 s.
	reachMax = 3 * time.Second
)

// CloneRequest asks for a clone of Volume@Snapshot called Name. Call identifies the call.
type CloneRequest struct {
	Volume, Snapshot, Name, Call string
	// Labels are the labels of the clone.
	Labels map[string]string
	// Reserve says whether the clone is reserved. If it is nil, its pool decides.
	Reserve *bool
}

// origin returns a volume, and the Origin for inheriting from one of its snapshots. The caller holds the turn or the
// lock.
func (c *Clones) origin(volume, snapshot string, kind WorkKind) (*CloneVolume, Origin, error) {
	v, err := c.o.Volumes.Named(volume, OpClone)
	if err != nil {
		return nil, Origin{}, err
	}
	r, err := c.o.Snapshots.ready(v.Volume, snapshot)
	if err != nil {
		return nil, Origin{}, err
	}
	if v.Inbound.Owns(r) {
		return nil, Origin{}, v.Inbound.Refusal(v.Name)
	}
	o := OriginOf(v.Name, r)
	depthMax := CloneDepthMax
	switch {
	case kind == WorkRollback && (strings.HasPrefix(r.Request, rollbackCall) || r.Recovered):
		depthMax = undoDepthMax
	case kind == WorkRollback:
		depthMax = rollbackDepthMax
	}
	if len(o.Bases) > depthMax {
		return nil, o, apierr.New(apierr.Exhausted, "%s inherits through %d snapshots, which is the limit: flatten the volume (ashlar volume flatten %s), "+
			"and take a new snapshot", o.Name, len(r.Bases), v.Name)
	}
	return v, o, nil
}

// reach checks that all copysets of m respond and have the snapshot. Otherwise the operation would start but not
// finish.
func (c *Clones) reach(ctx context.Context, m *layout.Map, o *Origin) error {
	base, have := layout.Base{Volume: m.CopyID()}, []layout.CopysetID(nil)
	if o.Fill == nil {
		base, have = o.Base(), o.Placed(m).Copysets()
	}
	err := askCopysets(ctx, m.Copysets(), reachMax, func(ctx context.Context, id layout.CopysetID) error {
		step := cut.Wake
		if slices.Contains(have, id) {
			step = cut.Keep // a no-op this long after the cut
		}
		return c.o.Copysets.Step(ctx, id, step, base.Version, []layout.VolumeID{base.Volume})
	})
	if err != nil && ctx.Err() == nil {
		return apierr.New(apierr.Precondition, "nothing was changed: %v", err)
	}
	return err
}

// source returns the volume and snapshot to clone.
func (c *Clones) source(q *CloneRequest) (*CloneVolume, Origin, error) {
	if err := names.Volume(q.Name); err != nil {
		return nil, Origin{}, err
	}
	c.o.Writer.RLock()
	defer c.o.Writer.RUnlock()
	return c.origin(q.Volume, q.Snapshot, WorkClone)
}

// begun returns the volume on which an earlier attempt of a call started its operation, or 0.
func (c *Clones) begun(name, call string) layout.VolumeID {
	c.o.Writer.RLock()
	defer c.o.Writer.RUnlock()
	if v, err := c.o.Volumes.Named(name, OpClone); err == nil && call != "" && v.Request == call {
		return v.Map.Volume
	}
	return 0
}

// checkGroup returns an error unless so many volumes can be cloned or rolled back together.
func checkGroup(volumes int) error {
	if volumes == 0 || volumes > volumesMax {
		return apierr.New(apierr.Invalid, "specify 1 to %d volumes, not %d", volumesMax, volumes)
	}
	return nil
}

// Clone creates a volume with the content of a snapshot, and returns when it is available to hosts. If ctx is done
// first, the clone continues, and a retry of the call waits for it.
func (c *Clones) Clone(ctx context.Context, q *CloneRequest) (layout.VolumeID, error) {
	ids, err := c.CloneGroup(ctx, []*CloneRequest{q})
	if len(ids) == 0 {
		return 0, err
	}
	return ids[0], err
}

// CloneGroup is like Clone for several requests of one call. It creates all volumes, or none.
func (c *Clones) CloneGroup(ctx context.Context, group []*CloneRequest) (ids []layout.VolumeID, err error) {
	if err := checkGroup(len(group)); err != nil {
		return nil, err
	}
	call := group[0].Call
	var clones []string
	for _, q := range group {
		if slices.Contains(clones, q.Name) {
			return nil, apierr.New(apierr.Invalid, "volume %q is specified twice", q.Name)
		}
		clones = append(clones, q.Name)
	}
	if ids := c.Begun(clones, call); ids != nil {
		return ids, c.Await(ctx, ids, call)
	}
	for _, q := range group {
		v, o, err := c.source(q)
		if err == nil {
			err = c.reach(ctx, o.Placed(v.Map), &o)
		}
		if err != nil {
			return nil, err
		}
	}
	err = c.o.Writer.Update(ctx, func(x *metastore.Tx) error {
		x.Quiet = true
		for _, q := range group {
			v, o, err := c.origin(q.Volume, q.Snapshot, WorkClone)
			if err != nil {
				return err
			}
			o.Number = c.o.Snapshots.Number(x)
			work := Work{Kind: WorkClone, StartedUnixMs: c.o.Now().UnixMilli(), To: o}
			id, err := c.o.Volumes.Add(x, q.Name, q.Labels, q.Reserve, o.Placed(v.Map), CloneState{Request: call, Work: work})
			if err != nil {
				return err
			}
			ids = append(ids, id)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return ids, c.Await(ctx, ids, call)
}

// inherit sets the volume's new base in all its copysets. In copysets that the snapshot does not use, the volume becomes
// empty.
func (c *Clones) inherit(ctx context.Context, v *CloneVolume) error {
	to := &v.Work.To
	have := to.Placed(v.Map).Copysets()
	return askCopysets(ctx, v.Map.Copysets(), stepMax, func(ctx context.Context, id layout.CopysetID) error {
		var base layout.Base
		if slices.Contains(have, id) {
			base = to.Base()
		}
		return c.o.Copysets.Rebase(ctx, id, v.Map.CopyID(), to.Number, base)
	})
}

// rebase gives the volume its new origin in all its copysets, and finishes the operation.
func (c *Clones) rebase(ctx context.Context, v *CloneVolume) error {
	to := v.Work.To
	if to.Fill != nil || v.Work.Kind == WorkRollback && to.Foreign(v.Map) {
		if err := c.o.Volumes.Described(ctx, v.Map.Volume); err != nil {
			return err
		}
	}
	send := c.inherit
	if to.Fill != nil {
		send = c.unfill
	}
	err := send(ctx, v)
	trimmed := to.DataEnd > to.Size
	if err == nil && trimmed {
		err = c.trim(ctx, v, &to)
	}
	if err != nil {
		return err
	}
	return c.advance(ctx, v, func(x *metastore.Tx, next *CloneChange) {
		s := &next.State
		x.Quiet = s.Work.Kind == WorkClone
		if !x.Quiet {
			s.Rollbacks++
			s.Before = s.Work.KeepAs
			next.Size = to.Size
		}
		if s.Filling() && s.Origin.Number == to.Number { // only a salvaged copyset lacked the LOSE, and the volume may have grown
			next.Size = 0
		}
		s.Replaced = Replacement{to.Number, len(v.Map.Ranges)}
		s.Lost = nil
		if r := c.o.Snapshots.numbered(c.o.Snapshots.OwnerOf(to.Base().Volume), to.Base().Version); r != nil {
			s.Lost = r.Lost
		}
		if to.Fill != nil {
			s.Lost, to.Absent = to.Absent, nil
		}
		s.Origin = to
		s.Work = Work{}
		next.Fence = trimmed // so that no delayed trim request overwrites a host's data
	})
}
