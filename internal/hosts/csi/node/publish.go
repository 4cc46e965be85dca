package node

import (
	"context"
	"errors"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// NodePublishVolume makes a staged volume appear at a target path. It stages the volume again if necessary: the kubelet
// does not notice that the staging mount is gone, has failed, or belongs to a revoked binding.
func (s *Server) NodePublishVolume(ctx context.Context, r *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	u, err := parseUsage(r.GetVolumeCapability())
	if err := checkRequest(r.GetVolumeId(), absolute("target_path", r.GetTargetPath()), err); err != nil {
		return nil, err
	}
	if r.GetStagingTargetPath() == "" {
		return nil, status.Error(codes.FailedPrecondition, "staging_target_path is required")
	}
	if err := absolute("staging_target_path", r.GetStagingTargetPath()); err != nil {
		return nil, err
	}
	want, err := s.parseStaging(r.GetVolumeId(), r.GetStagingTargetPath(), u, r.GetPublishContext())
	if err != nil {
		return nil, err
	}
	target := resolve(r.GetTargetPath())
	if target == want.path {
		return nil, status.Error(codes.InvalidArgument, "target_path and staging_target_path are the same")
	}
	err = s.change(ctx, r.GetVolumeId(), func(ctx context.Context, v *volume) error {
		staged, fresh, err := s.stage(ctx, v, want)
		if err == nil && fresh {
			err = s.fill(ctx, v, staged)
		}
		if err != nil {
			return err
		}
		return s.publish(v, want, staged, target, r.GetReadonly() || u.readOnly())
	})
	if err != nil {
		return nil, err
	}
	return &csi.NodePublishVolumeResponse{}, nil
}

func (s *Server) publish(v *volume, want staging, staged entry, target string, readOnly bool) error {
	if e, ok := v.at(target); ok {
		if !want.matches(e) || v.readOnly(e) != readOnly {
			return status.Errorf(codes.AlreadyExists, "the volume is already published at this path as %s", v.describe(e))
		}
		return nil
	}
	if !want.matches(staged) || v.readOnly(staged) && !readOnly {
		return status.Errorf(codes.FailedPrecondition, "the volume is staged as %s", v.describe(staged))
	}
	if others := v.targets(want.path); len(others) > 0 && !want.manyTargets {
		return status.Errorf(codes.FailedPrecondition, "the access mode allows one user, and the volume is mounted at %s", others[0].MountPoint)
	}
	err := s.claim(v, target, want.block)
	if err != nil {
		return err
	}
	if want.block {
		err = s.bindNode(v, target, readOnly)
	} else {
		if err := s.kernel.markRemote(want.path, target); err != nil {
			s.log.Warn("cannot record that a mount needs the network, so drain this node before a reboot", zap.String("path", target), zap.Error(err))
		}
		err = s.kernel.bind(want.path, target, readOnly && !staged.readOnly())
	}
	if err = errors.Join(err, s.refresh(v)); err == nil {
		if e, ok := v.at(target); ok && v.readOnly(e) == readOnly {
			s.log.Info("published", zap.String("volume", v.id), zap.String("path", target), zap.String("as", v.describe(e)))
			return nil
		}
		err = errors.New("the mount table does not show the volume at " + target + ": the driver needs the node's /dev and /sys")
	}
	return errors.Join(err, s.release(v, target))
}

// NodeUnpublishVolume unmounts and removes a target path.
func (s *Server) NodeUnpublishVolume(ctx context.Context, r *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	if err := checkRequest(r.GetVolumeId(), absolute("target_path", r.GetTargetPath())); err != nil {
		return nil, err
	}
	err := s.change(ctx, r.GetVolumeId(), func(_ context.Context, v *volume) error {
		target := resolve(r.GetTargetPath())
		_, published := v.at(target)
		err := s.release(v, target)
		if err == nil && published {
			s.log.Info("unpublished", zap.String("volume", v.id), zap.String("path", target))
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return &csi.NodeUnpublishVolumeResponse{}, nil
}

// NodeExpandVolume grows the paths, the device and the file system of a volume while it is in use.
func (s *Server) NodeExpandVolume(ctx context.Context, r *csi.NodeExpandVolumeRequest) (*csi.NodeExpandVolumeResponse, error) {
	var err error
	if r.GetVolumeCapability() != nil {
		if _, err = parseUsage(r.GetVolumeCapability()); err != nil {
			err = status.Error(codes.InvalidArgument, status.Convert(err).Message())
		}
	}
	if err := checkRequest(r.GetVolumeId(), required("volume_path", r.GetVolumePath()), err); err != nil {
		return nil, err
	}
	size := r.GetCapacityRange().GetRequiredBytes()
	limit := r.GetCapacityRange().GetLimitBytes()
	if size < 0 || limit < 0 || limit > 0 && size > limit {
		return nil, status.Errorf(codes.OutOfRange, "no size is between %d and %d bytes", size, limit)
	}
	err = s.change(ctx, r.GetVolumeId(), func(ctx context.Context, v *volume) (err error) {
		size, err = s.expand(ctx, v, r.GetVolumePath(), size)
		return err
	})
	if err != nil {
		return nil, err
	}
	return &csi.NodeExpandVolumeResponse{CapacityBytes: size}, nil
}

func (s *Server) expand(ctx context.Context, v *volume, path string, size int64) (int64, error) {
	e, ok := v.at(resolve(path))
	if !ok {
		return 0, notAt(v, path)
	}
	if v.attachment == nil {
		return 0, status.Error(codes.Unavailable, lostRecord)
	}
	if !e.isNode() && slices.Contains(e.SuperOptions, "ro") {
		return 0, status.Error(codes.FailedPrecondition, "the file system is read-only: it grows when it is next mounted for writing")
	}
	if _, err := s.host.Resize(ctx, v.id, uint64(size)); err != nil {
		return 0, err
	}
	if v.loop.name != "" {
		if err := s.kernel.growLoop(v.loop); err != nil {
			return 0, err
		}
	}
	s.setFailure(v.id, nil)
	return s.kernel.size(v.disk)
}

func notAt(v *volume, path string) error {
	return status.Errorf(codes.NotFound, "volume %s is not staged or published at %s", v.id, path)
}
