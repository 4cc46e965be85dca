package controller

import (
	"context"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// DeleteVolume implements csi.ControllerServer.
func (s *Server) DeleteVolume(ctx context.Context, r *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	if r.GetVolumeId() == "" {
		return nil, missing("the volume id")
	}
	ctx, c, end, err := s.begin(ctx, volumeSubject(r.GetVolumeId()))
	if err != nil {
		return nil, err
	}
	defer end()
	return &csi.DeleteVolumeResponse{}, except(codes.NotFound, c.deleteVolume(ctx, r.GetVolumeId()))
}

func (c call) deleteVolume(ctx context.Context, id string) error {
	v, err := c.anyVolume(ctx, id)
	switch {
	case err != nil:
		return err
	case !c.owns(v):
		return status.Errorf(codes.FailedPrecondition, "this driver did not create volume %s, and does not delete it: use the reclaim policy "+
			"Retain, or delete it yourself (ashlar volume delete %[1]s)", v.GetName())
	case len(v.GetMappedTo()) > 0:
		return status.Errorf(codes.FailedPrecondition, "volume %s is still in use as %s: see ashlar volume show %[1]s", v.GetName(), v.GetMappedTo()[0])
	case v.GetSnapshots() == 0:
		return c.remove(ctx, v, false) // the cluster refuses if one has been taken since
	}
	kept, err := c.removeUnlessKept(ctx, v)
	if err != nil || !kept || c.hides(v) {
		return err
	}
	if _, err := c.admin.RenameVolume(ctx, &metav1.RenameVolumeRequest{Name: byNAA(id), NewName: c.hiddenName(v)}); err != nil {
		return fromAPI(err)
	}
	_, err = c.removeUnlessKept(ctx, v) // a DeleteSnapshot before the rename has left the volume alone
	return err
}

// keepsVolume reports whether a snapshot must outlive the claim of its volume.
func keepsVolume(s *metav1.Snapshot) bool {
	return s.GetName() != "" && s.GetState() != metav1.SnapshotState_SNAPSHOT_STATE_DELETING &&
		!s.GetScheduled() && !s.GetForBackup() && !strings.HasPrefix(s.GetName(), temporaryPrefix)
}

// removeUnlessKept deletes a volume with its snapshots, unless one of them keeps it.
func (c call) removeUnlessKept(ctx context.Context, v *metav1.Volume) (kept bool, err error) {
	all, err := c.allSnapshots(ctx)
	if err != nil {
		return false, err
	}
	if slices.ContainsFunc(all, func(s *metav1.Snapshot) bool { return s.GetVolumeId() == v.GetId() && keepsVolume(s) }) {
		return true, nil
	}
	return false, c.remove(ctx, v, true)
}

func (c call) remove(ctx context.Context, v *metav1.Volume, withSnapshots bool) error {
	_, err := c.admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{
		Name: byNAA(volumeID(v)), Now: v.GetLabels()[labelTrash] == "false", WithSnapshots: withSnapshots,
	})
	return fromAPI(err)
}

// removeIfHidden deletes a hidden volume that no snapshot keeps any longer. If the volume is in use, as by a backup, it
// is left to the sweep.
func (c call) removeIfHidden(ctx context.Context, id string) error {
	v, err := c.anyVolume(ctx, id)
	if err == nil && c.hides(v) {
		_, err = c.removeUnlessKept(ctx, v)
	}
	if is(err, codes.FailedPrecondition) {
		c.o.Log.Info("a hidden volume cannot be deleted yet", zap.String("volume_id", id), zap.String("error", message(err)))
		return nil
	}
	return except(codes.NotFound, err)
}
