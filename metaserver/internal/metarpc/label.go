package metarpc

import (
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// LabelVolume implements metav1.AdminServer.
func (a *adminServer) LabelVolume(ctx context.Context, r *metav1.LabelVolumeRequest) (*metav1.Volume, error) {
	volumes := termOf(ctx).Catalog.Volumes
	note := termOf(ctx).VolumeBackups.LabelNote(r.GetName(), r.GetSet(), r.GetRemove())
	v, err := volumes.Label(ctx, r.GetName(), r.GetSet(), r.GetRemove())
	if err != nil {
		return a.changedVolume(ctx, 0, r.GetName(), err)
	}
	out := a.volumeMessage(ctx, v)
	out.ScheduleNote = note
	return out, nil
}
