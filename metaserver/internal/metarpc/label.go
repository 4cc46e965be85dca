package metarpc

import (
	"cmp"
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// admitLabels validates the labels that a call will store, and raises the feature level if there are any. check returns
// the call's other errors, so that a call that fails does not raise the level.
func (s *Server) admitLabels(ctx context.Context, labels map[string]string, check func() error) error {
	if err := catalog.CheckLabels(labels); err != nil || len(labels) == 0 {
		return err
	}
	return s.requireLevel(ctx, level.Labels, "labels", check)
}

// admitVolume is admitLabels for a new volume.
func (s *Server) admitVolume(ctx context.Context, q *catalog.VolumeSpec) error {
	return s.admitLabels(ctx, q.Labels, func() error { return cmp.Or(q.Check(), termOf(ctx).Catalog.Volumes.CheckVacant(q.Name)) })
}

// LabelVolume implements metav1.AdminServer.
func (a *adminServer) LabelVolume(ctx context.Context, r *metav1.LabelVolumeRequest) (*metav1.Volume, error) {
	volumes := termOf(ctx).Catalog.Volumes
	if err := a.s.admitLabels(ctx, r.GetSet(), func() error { return volumes.CheckExists(r.GetName()) }); err != nil {
		return nil, err
	}
	note := termOf(ctx).VolumeBackups.LabelNote(r.GetName(), r.GetSet(), r.GetRemove())
	v, err := volumes.Label(ctx, r.GetName(), r.GetSet(), r.GetRemove())
	if err != nil {
		return a.changedVolume(ctx, 0, r.GetName(), err)
	}
	out := a.volumeMessage(ctx, v)
	out.ScheduleNote = note
	return out, nil
}
