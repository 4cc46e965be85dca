package metarpc

import (
	"context"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// changedVolume returns the volume that a call has changed. If an earlier attempt made the change, it looks the volume
// up by name.
func (a *adminServer) changedVolume(ctx context.Context, id layout.VolumeID, name string, err error) (*metav1.Volume, error) {
	if err != nil && (id != 0 || !alreadyApplied(ctx, err)) {
		return nil, err
	}
	if v, err := termOf(ctx).Catalog.Volumes.Find(name); id == 0 && err == nil {
		id = v.ID
	}
	p := a.s.viewOf(ctx, id)
	i := slices.IndexFunc(p.Catalog.Volumes, func(v *catalog.VolumeRecord) bool { return !v.Deleting })
	if i < 0 {
		return nil, apierr.New(apierr.NotFound, "the change was applied, but the volume has since been deleted or renamed")
	}
	return p.Volume(p.Catalog.Volumes[i], termOf(ctx).Catalog.Attachments.Of(p.Catalog.Volumes[i].ID)), nil
}

// CloneVolume implements metav1.AdminServer.
func (a *adminServer) CloneVolume(ctx context.Context, r *metav1.CloneVolumeRequest) (*metav1.Volume, error) {
	ids, err := clone(ctx, r)
	var id layout.VolumeID
	if len(ids) > 0 {
		id = ids[0]
	}
	return a.changedVolume(ctx, id, r.GetName(), err)
}

// CloneVolumes implements metav1.AdminServer.
func (a *adminServer) CloneVolumes(ctx context.Context, r *metav1.CloneVolumesRequest) (*metav1.ChangedVolumes, error) {
	ids, err := clone(ctx, r.GetClones()...)
	return a.changedVolumes(ctx, ids, err)
}

func clone(ctx context.Context, requests ...*metav1.CloneVolumeRequest) (ids []layout.VolumeID, err error) {
	var group []*snapshots.CloneRequest
	for _, r := range requests {
		if err := catalog.CheckLabels(r.GetLabels()); err != nil {
			return nil, err
		}
		group = append(group, &snapshots.CloneRequest{
			Volume: r.GetVolume(), Snapshot: r.GetSnapshot(), Name: r.GetName(), Call: requestOf(ctx), Labels: r.GetLabels(), Reserve: r.Reserve,
		})
	}
	cat := termOf(ctx).Catalog
	err = cat.Volumes.Holding(ctx, func() (err error) {
		ids, err = cat.Clones.CloneGroup(ctx, group)
		return err
	})
	return ids, err
}

// FlattenVolume implements metav1.AdminServer.
func (a *adminServer) FlattenVolume(ctx context.Context, r *metav1.FlattenVolumeRequest) (*metav1.Volume, error) {
	t := termOf(ctx)
	_, err := t.Catalog.Clones.Flatten(ctx, r.GetName(), r.GetCancel(), t.Replicas)
	return a.changedVolume(ctx, 0, r.GetName(), err)
}

// volumeSpec returns the specification of the requested volume.
func volumeSpec(r *metav1.CreateVolumeRequest, request string) catalog.VolumeSpec {
	return catalog.VolumeSpec{
		Name: r.GetName(), Pool: r.GetPool(), Request: request, Labels: r.GetLabels(), Reserve: r.Reserve, Geometry: placement.Geometry{
			Size: r.GetSize(), ChunkSize: r.GetChunkSize(), StripeUnit: r.GetStripeUnit(), StripeCount: r.GetStripeCount(), LogicalBlock: r.GetLogicalBlock(),
		},
	}
}

// BeginImport implements metav1.AdminServer.
func (a *adminServer) BeginImport(ctx context.Context, r *metav1.CreateVolumeRequest) (*metav1.Volume, error) {
	t := termOf(ctx)
	q := volumeSpec(r, requestOf(ctx))
	q.Import = true
	v, err := t.Catalog.Volumes.Create(ctx, q)
	if err == nil {
		err = t.Catalog.JobSpace.AdmitImport(ctx, v.ID, r.GetImportBytes())
	}
	if err != nil {
		return nil, err
	}
	return a.changedVolume(ctx, 0, q.Name, nil)
}

// WriteImport implements metav1.AdminServer.
func (a *adminServer) WriteImport(ctx context.Context, r *metav1.WriteImportRequest) (*metav1.WriteImportReply, error) {
	t := termOf(ctx)
	id := layout.VolumeID(r.GetVolumeId())
	if err := a.noteWriter(ctx, id); err != nil {
		return nil, err
	}
	var pieces []snapshots.ImportPiece
	for _, p := range r.GetPieces() {
		pieces = append(pieces, snapshots.ImportPiece{Offset: int64(p.GetOffset()), Data: p.GetData(), CRCs: p.GetCrcs()})
	}
	err := t.Catalog.Clones.Imports.Write(ctx, id, pieces)
	if apierr.Is(err, apierr.Exhausted) {
		t.Catalog.JobSpace.NoteWait(id, catalog.SpaceWait{Job: "import", Cause: err.Error()})
	}
	return &metav1.WriteImportReply{}, err
}

// noteWriter adds an audit entry for each caller that writes to an import, once an hour as for an export.
func (a *adminServer) noteWriter(ctx context.Context, id layout.VolumeID) error {
	t := termOf(ctx)
	if err := t.Catalog.Clones.Imports.Write(ctx, id, nil); err != nil { // the volume is not being imported
		return err
	}
	return a.readers.note(auditedReader{caller: metastore.CallerOf(ctx), volume: uint64(id)}, func() error { return t.Audit.Note(ctx) })
}

// FinishImport implements metav1.AdminServer.
func (a *adminServer) FinishImport(ctx context.Context, r *metav1.FinishImportRequest) (*metav1.Volume, error) {
	t := termOf(ctx)
	id := layout.VolumeID(r.GetVolumeId())
	return a.changedVolume(ctx, id, "", t.Catalog.Clones.Imports.Finish(ctx, id))
}
