package snapshots

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// undecidedMax is how long a rollback keeps hosts waiting for a copyset before it is aborted.
const undecidedMax = 20 * time.Second

// rollbackCall is the prefix of the call id for the snapshot that a rollback takes.
// This is hidden state: see metaserver/DESIGN.md.
const rollbackCall = "rollback "

// RollbackRequest asks to roll Volume back to its Snapshot. KeepAs may be empty. Call identifies the call.
type RollbackRequest struct {
	Volume, Snapshot, KeepAs, Call string
	// Unused returns an error if hosts are using the volume.
	Unused func(context.Context, layout.VolumeID) error
}

func (c *Clones) planned(q *RollbackRequest) (*CloneVolume, Work, error) {
	c.o.Writer.RLock()
	defer c.o.Writer.RUnlock()
	return c.plan(q)
}

// plan checks that a rollback may start, and returns its Work. The caller holds the turn or the lock.
func (c *Clones) plan(q *RollbackRequest) (*CloneVolume, Work, error) {
	v, o, err := c.origin(q.Volume, q.Snapshot, WorkRollback)
	if err != nil {
		return nil, Work{}, err
	}
	now := c.o.Now()
	w := Work{Kind: WorkRollback, StartedUnixMs: now.UnixMilli(), To: o, KeepAs: q.KeepAs}
	if v.Work.Kind == WorkFlatten {
		w.Flattening = true
		w.Done = v.Work.Done
	}
	if w.KeepAs == "" {
		w.KeepAs = c.o.Snapshots.freeName("before-rollback-"+now.UTC().Format("20060102-150405"), v.Map.Volume)
	}
	if err := c.o.Volumes.Admit(v.Map.Volume, OpRollback); err != nil {
		return nil, w, err
	}
	if len(v.Origin.Bases) >= undoDepthMax {
		return nil, w, apierr.New(apierr.Exhausted, "volume %q inherits through %d snapshots, so this rollback could not be undone: "+
			"flatten the volume first (ashlar volume flatten %[1]s --wait)", v.Name, len(v.Origin.Bases))
	}
	if _, err := c.o.Snapshots.creator.admit(&CreateRequest{Volumes: []string{v.Name}, Name: w.KeepAs, Rollback: true}); err != nil {
		return nil, w, keeps(err)
	}
	return v, w, nil
}

// keeps wraps the rejection of a snapshot to explain why it prevents a rollback.
func keeps(err error) error {
	if r := new(apierr.Error); errors.As(err, &r) {
		return apierr.New(r.Kind, "cannot take the snapshot that preserves the current content before a rollback: %s", r.Text)
	}
	return err
}

// Rollback takes a snapshot of a volume, and then reverts the volume to the content and size of an earlier snapshot. It
// stops a flatten in progress. If ctx is done first, the rollback continues, and a retry of the call waits for it.
func (c *Clones) Rollback(ctx context.Context, q *RollbackRequest) (layout.VolumeID, error) {
	if id := c.begun(q.Volume, q.Call); id != 0 {
		return id, c.await(ctx, id, q.Call)
	}
	v, w, err := c.planned(q)
	if err != nil {
		return 0, err
	}
	id := v.Map.Volume
	if err := q.Unused(ctx, id); err != nil {
		return 0, err
	}
	if err := c.reach(ctx, v.Map, &w.To); err != nil {
		return 0, err
	}
	err = c.o.Writer.Update(ctx, func(x *metastore.Tx) error {
		v, w, err := c.plan(q)
		switch {
		case err != nil:
			return err
		case v.Map.Volume != id:
			return apierr.New(apierr.Precondition, "the name %q now belongs to another volume: nothing was changed", q.Volume)
		}
		w.To.Number = c.o.Snapshots.Number(x)
		v.Work = w
		v.Request = q.Call
		v.Failure = ""
		c.o.Volumes.Put(x, id, CloneChange{State: v.CloneState, Fence: true})
		return nil
	})
	if err != nil {
		return 0, err
	}
	return id, c.await(ctx, id, q.Call)
}

// decide takes the snapshot of a rollback once no host can write. If that fails, it aborts the rollback and returns the
// volume to its hosts.
func (c *Clones) decide(ctx context.Context, v *CloneVolume, age time.Duration) error {
	fenced, err := c.o.Volumes.Fenced(ctx, v.Map.Volume)
	var taken []VolumeSnapshots
	switch {
	case err != nil:
		return err
	case fenced:
		call := fmt.Sprint(rollbackCall, v.Work.To.Number)
		taken, err = c.o.Snapshots.Create(ctx, &CreateRequest{Volumes: []string{v.Name}, Name: v.Work.KeepAs, Call: call, Rollback: true})
	default:
		err = errors.New("a copyset is not responding, see ashlar cluster status")
		if age < undecidedMax {
			return err
		}
	}
	if metastore.Final(err) || ctx.Err() != nil {
		return cmp.Or(err, ctx.Err())
	}
	return c.advance(ctx, v, func(x *metastore.Tx, next *CloneChange) {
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
