package metarpc

import (
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/restores"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// changedVolumes returns the volumes that a call has changed.
func (a *adminServer) changedVolumes(ctx context.Context, ids []layout.VolumeID, err error) (*metav1.ChangedVolumes, error) {
	if err != nil {
		if len(ids) == 0 && alreadyApplied(ctx, err) {
			err = apierr.New(apierr.NotFound, "the change was applied, but the volumes have since been changed again: see ashlar volume list")
		}
		return nil, err
	}
	out := &metav1.ChangedVolumes{}
	for _, id := range ids {
		v, err := a.changedVolume(ctx, id, "", nil)
		if err != nil {
			return nil, err
		}
		out.Volumes = append(out.Volumes, v)
	}
	return out, nil
}

// RestoreLive implements metav1.AdminServer.
func (a *adminServer) RestoreLive(ctx context.Context, r *metav1.RestoreLiveRequest) (*metav1.ChangedVolumes, error) {
	t := termOf(ctx)
	call := requestOf(ctx)
	if ids := t.Catalog.Fills.Begun(call); ids != nil {
		return a.rolledBack(ctx, ids, t.Catalog.Clones.Await(ctx, ids, call))
	}
	if r.GetRestore().GetZeroLost() {
		return nil, apierr.New(apierr.Invalid, "a live restore finds damage only later: then run ashlar volume fill NAME --zero-lost")
	}
	if err := t.Fills.CheckLevel(); err != nil {
		return nil, err
	}
	q, err := t.restoreRequest(ctx, r.GetRestore())
	if err != nil {
		return nil, err
	}

	var out *metav1.ChangedVolumes
	if r.GetInPlace() {
		rollback := a.rollbackRequest(ctx, r.GetAttached(), r.GetKeepAs())
		if err = t.Restores.InPlace(q, rollback); err == nil {
			out, err = a.rollback(ctx, rollback)
		}
	} else if err = t.revive(ctx, q); err == nil {
		ids, failure := t.Restores.Live(ctx, q, t.Fills.CheckStart)
		out, err = a.changedVolumes(ctx, ids, failure)
	}
	if err != nil {
		return nil, err
	}
	out.Warnings = append(out.Warnings, restores.LiveWarnings(q.Backups)...)
	if q.Revival != nil {
		out.Settings = q.Revival.Steps
	}
	return out, nil
}

// ScanLuns implements metav1.AdminServer.
func (a *adminServer) ScanLuns(ctx context.Context, r *metav1.ScanLunsRequest) (*metav1.ScanLunsReply, error) {
	return termOf(ctx).Fills.Scan(ctx, r)
}

// ReleaseLuns implements metav1.AdminServer.
func (a *adminServer) ReleaseLuns(ctx context.Context, r *metav1.ReleaseLunsRequest) (*metav1.ScanLunsReply, error) {
	t := termOf(ctx)
	out, err := t.Fills.Release(ctx, r)
	if err != nil {
		return nil, err
	}
	return out, t.Audit.Note(ctx)
}

// CreateFromLuns implements metav1.AdminServer.
func (a *adminServer) CreateFromLuns(ctx context.Context, r *metav1.CreateFromLunsRequest) (*metav1.ChangedVolumes, error) {
	ids, err := termOf(ctx).Fills.CreateFromLUNs(ctx, r, requestOf(ctx))
	return a.changedVolumes(ctx, ids, err)
}

// ChangeFill implements metav1.AdminServer.
func (a *adminServer) ChangeFill(ctx context.Context, r *metav1.ChangeFillRequest) (*metav1.Volume, error) {
	return a.changedVolume(ctx, 0, r.GetName(), termOf(ctx).Fills.Change(ctx, r))
}

// ReportFills implements metav1.NodeServer.
func (n *nodeServer) ReportFills(ctx context.Context, r *metav1.ReportFillsRequest) (*metav1.ReportFillsReply, error) {
	return termOf(ctx).Fills.Report(ctx, r, trust.CallerOf(ctx).Name)
}
