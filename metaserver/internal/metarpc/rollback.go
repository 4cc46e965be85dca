package metarpc

import (
	"context"
	"fmt"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// RollbackVolume implements metav1.AdminServer.
func (a *adminServer) RollbackVolume(ctx context.Context, r *metav1.RollbackVolumeRequest) (*metav1.Volume, error) {
	t := termOf(ctx)
	q := a.rollbackRequest(ctx, r.GetAttached(), r.GetKeepAs())
	q.Volumes = []snapshots.RollbackVolume{{Name: r.GetName(), Snapshot: r.GetSnapshot()}}
	ids, err := t.Catalog.Fills.Rollback(ctx, q)
	var id layout.VolumeID
	if len(ids) > 0 {
		id = ids[0]
	}
	out, err := a.changedVolume(ctx, id, r.GetName(), err)
	if err != nil {
		return nil, err
	}
	out.PendingGateways, err = t.Exports.await(ctx, t.Topology, time.Now().Add(confirmMax/2))
	return out, err
}

// RollbackVolumes implements metav1.AdminServer.
func (a *adminServer) RollbackVolumes(ctx context.Context, r *metav1.RollbackVolumesRequest) (*metav1.ChangedVolumes, error) {
	if err := termOf(ctx).Fills.CheckLevel(); err != nil {
		return nil, err
	}
	q := a.rollbackRequest(ctx, r.GetAttached(), r.GetKeepAs())
	for _, v := range r.GetVolumes() {
		q.Volumes = append(q.Volumes, snapshots.RollbackVolume{Name: v.GetName(), SnapshotVolume: v.GetSnapshotVolume(), Snapshot: v.GetSnapshot()})
	}
	return a.rollback(ctx, q)
}

// rollbackRequest returns a request without volumes.
func (a *adminServer) rollbackRequest(ctx context.Context, attached bool, keepAs string) *snapshots.RollbackRequest {
	t := termOf(ctx)
	return &snapshots.RollbackRequest{
		KeepAs: keepAs, Call: requestOf(ctx),
		Unused: func(ctx context.Context, ids []layout.VolumeID, names []string) error {
			if attached {
				return nil
			}
			return t.checkAllUnused(ctx, names, ids, a.s.viewOf(ctx, ids...).Catalog.Mapped)
		},
		CheckForeign: func(to *snapshots.Origin) error {
			if to.Fill == nil {
				return nil
			}
			return t.Fills.CheckStart()
		},
	}
}

func (a *adminServer) rollback(ctx context.Context, q *snapshots.RollbackRequest) (*metav1.ChangedVolumes, error) {
	ids, err := termOf(ctx).Catalog.Fills.Rollback(ctx, q)
	return a.rolledBack(ctx, ids, err)
}

// rolledBack is changedVolumes after a rollback. It waits briefly for the gateways.
func (a *adminServer) rolledBack(ctx context.Context, ids []layout.VolumeID, err error) (*metav1.ChangedVolumes, error) {
	t := termOf(ctx)
	out, err := a.changedVolumes(ctx, ids, err)
	if err != nil {
		return nil, err
	}
	pending, err := t.Exports.await(ctx, t.Topology, time.Now().Add(confirmMax/2))
	for _, v := range out.GetVolumes() {
		v.PendingGateways = pending
		if _, kept, _, err := t.Catalog.Snapshots.Show(v.GetName(), v.GetBeforeRollback()); err == nil && len(kept.Lost) > 0 {
			out.Warnings = append(out.Warnings, fmt.Sprintf("snapshot %s@%s lacks the blocks that were unfilled or lost, so it cannot undo this completely",
				v.GetName(), kept.Name))
		}
	}
	return out, err
}
