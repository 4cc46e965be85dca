package metarpc

import (
	"context"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

func (a *adminServer) DeleteVolume(ctx context.Context, r *metav1.DeleteVolumeRequest) (*metav1.DeleteVolumeReply, error) {
	if r.GetDeleted() != "" && r.GetName() != "" && r.GetName() != r.GetDeleted() {
		return nil, apierr.New(apierr.Invalid, "name and deleted are different volumes: set name to delete a volume, or deleted to purge one from the trash")
	}
	cat := termOf(ctx).Catalog
	var d catalog.DeleteResult
	var err error
	if r.GetDeleted() != "" {
		d.Pending, err = cat.Trash.Purge(ctx, r.GetDeleted())
	} else {
		q := catalog.DeleteRequest{Name: r.GetName(), Now: r.GetNow(), WithSnapshots: r.GetWithSnapshots(), Request: requestOf(ctx)}
		d, err = catalog.AfterSnapshot(ctx, func() (catalog.DeleteResult, error) { return cat.Trash.Delete(ctx, q) })
	}
	if alreadyApplied(ctx, err) {
		d.Volume = deletedBy(cat, requestOf(ctx))
		d.Pending, err = pendingCopysets(ctx)
	}
	out := &metav1.DeleteVolumeReply{PendingCopysets: layout.Numbers(d.Pending)}
	if d.Volume != nil {
		out.Id = uint64(d.Volume.ID)
		out.UntilUnixMs = clusterview.Until(cat, d.Volume)
	}
	return out, err
}

// deletedBy returns the volume that an earlier attempt of a call moved to the trash, or nil.
func deletedBy(cat *catalog.Catalog, request string) *catalog.VolumeRecord {
	all := cat.View().Trash
	if i := slices.IndexFunc(all, func(v *catalog.VolumeRecord) bool { return v.Trash.Request == request }); i >= 0 {
		return all[i]
	}
	return nil
}

func (a *adminServer) UndeleteVolume(ctx context.Context, r *metav1.UndeleteVolumeRequest) (*metav1.Volume, error) {
	trash := termOf(ctx).Catalog.Trash
	wasReserved := trash.WasReserved(r.GetVolume())
	v, err := trash.Undelete(ctx, r.GetVolume(), r.GetNewName(), requestOf(ctx))
	if err != nil {
		return nil, err
	}
	out := a.volumeMessage(ctx, v)
	out.ReservedEnded = wasReserved && !v.Reserved()
	return out, nil
}
