package snapshotrpc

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
	"github.com/ashlar-storage/ashlar/storage/level"
)

// volume answers a call with the volume that it has changed. After an earlier attempt has made the change, that is the volume
// with the name.
func (t Term) volume(id layout.VolumeID, name string, err error) (*metav1.Volume, error) {
	if err != nil && (id != 0 || !t.Repeated(err)) {
		return nil, err
	}
	p := t.Picture()
	i := slices.IndexFunc(p.Catalog.Volumes, func(v *catalog.VolumeRecord) bool { return !v.Deleting && (v.ID == id || id == 0 && v.Name == name) })
	if i < 0 {
		return nil, apierr.New(apierr.NotFound, "the change was made, and the volume was deleted or renamed since")
	}
	return p.Volume(p.Catalog.Volumes[i], t.Namespace.Attachments.Of(p.Catalog.Volumes[i].ID)), nil
}

// CloneVolume implements metav1.AdminServer.
func (a *Server) CloneVolume(ctx context.Context, r *metav1.CloneVolumeRequest) (*metav1.Volume, error) {
	t := a.Term(ctx)
	q := &snapshots.CloneRequest{Volume: r.GetVolume(), Snapshot: r.GetSnapshot(), Name: r.GetName(), Call: t.Request}
	if err := t.Leveled(level.Clones, "clones", func() error { return t.Namespace.Clones.CheckClone(q) }); err != nil {
		return nil, err
	}
	id, err := t.Namespace.Clones.Clone(ctx, q)
	return t.volume(id, q.Name, err)
}

// FlattenVolume implements metav1.AdminServer.
func (a *Server) FlattenVolume(ctx context.Context, r *metav1.FlattenVolumeRequest) (*metav1.Volume, error) {
	t := a.Term(ctx)
	_, err := t.Namespace.Clones.Flatten(ctx, r.GetName(), r.GetCancel())
	return t.volume(0, r.GetName(), err)
}

// RollbackVolume implements metav1.AdminServer.
func (a *Server) RollbackVolume(ctx context.Context, r *metav1.RollbackVolumeRequest) (*metav1.Volume, error) {
	t := a.Term(ctx)
	q := &snapshots.RollbackRequest{Volume: r.GetName(), Snapshot: r.GetSnapshot(), KeepAs: r.GetKeepAs(), Call: t.Request}
	q.Unused = func(ctx context.Context, id layout.VolumeID) error {
		if r.GetAttached() {
			return nil
		}
		p := t.Picture()
		return t.Sessions.CheckUnused(ctx, p.Cluster.Gateways, q.Volume, p.Catalog.Mapped[id])
	}
	if err := t.Leveled(level.Clones, "rollbacks", func() error { return t.Namespace.Clones.CheckRollback(q) }); err != nil {
		return nil, err
	}
	id, err := t.Namespace.Clones.Rollback(ctx, q)
	out, err := t.volume(id, q.Volume, err)
	if err != nil {
		return nil, err
	}
	out.PendingGateways, err = t.Confirmed()
	return out, err
}

// VolumeSpec returns the volume that a request asks for.
func VolumeSpec(r *metav1.CreateVolumeRequest, request string) catalog.VolumeSpec {
	return catalog.VolumeSpec{
		Name: r.GetName(), Pool: r.GetPool(), Request: request, Geometry: placement.Geometry{
			Size: r.GetSize(), ChunkSize: r.GetChunkSize(), StripeUnit: r.GetStripeUnit(), StripeCount: r.GetStripeCount(), LogicalBlock: r.GetLogicalBlock(),
		},
	}
}

// BeginImport implements metav1.AdminServer.
func (a *Server) BeginImport(ctx context.Context, r *metav1.CreateVolumeRequest) (*metav1.Volume, error) {
	t := a.Term(ctx)
	q := VolumeSpec(r, t.Request)
	if err := t.Leveled(level.Clones, "imports", q.Check); err != nil {
		return nil, err
	}
	q.Import = true
	_, err := t.Namespace.Volumes.Create(ctx, q)
	if err != nil {
		return nil, err
	}
	return t.volume(0, q.Name, nil)
}

// WriteImport implements metav1.AdminServer.
func (a *Server) WriteImport(ctx context.Context, r *metav1.WriteImportRequest) (*metav1.WriteImportReply, error) {
	t, id := a.Term(ctx), layout.VolumeID(r.GetVolumeId())
	if err := a.noteWriter(ctx, id); err != nil {
		return nil, err
	}
	var pieces []snapshots.ImportPiece
	for _, p := range r.GetPieces() {
		pieces = append(pieces, snapshots.ImportPiece{Offset: int64(p.GetOffset()), Data: p.GetData(), CRCs: p.GetCrcs()})
	}
	return &metav1.WriteImportReply{}, t.Namespace.Clones.Imports.Write(ctx, id, pieces)
}

// noteWriter gives each caller that writes into an import an audit entry, once an hour as for an export.
func (a *Server) noteWriter(ctx context.Context, id layout.VolumeID) error {
	t := a.Term(ctx)
	if err := t.Namespace.Clones.Imports.Write(ctx, id, nil); err != nil { // the volume is not being imported
		return err
	}
	return a.readers.note(auditedReader{caller: metastore.CallerOf(ctx), volume: uint64(id)}, func() error { return t.Audit.Note(ctx) })
}

// FinishImport implements metav1.AdminServer.
func (a *Server) FinishImport(ctx context.Context, r *metav1.FinishImportRequest) (*metav1.Volume, error) {
	t, id := a.Term(ctx), layout.VolumeID(r.GetVolumeId())
	return t.volume(id, "", t.Namespace.Clones.Imports.Finish(ctx, id))
}
