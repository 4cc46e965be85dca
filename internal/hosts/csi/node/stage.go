package node

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/internal/hosts/csi/publish"
	"github.com/ashlar-storage/ashlar/internal/hosts/host"
)

// staging is a checked request to have a volume staged.
type staging struct {
	usage
	path    string
	binding publish.Binding
	// sealed means that the binding has no credentials, because they are for a key that the node does not have.
	sealed bool
}

func (s *Server) parseStaging(id, path string, u usage, publishContext map[string]string) (staging, error) {
	b, err := publish.Decode(s.key, id, publishContext)
	sealed := errors.Is(err, publish.ErrSealed)
	if err != nil && !sealed {
		return staging{}, status.Error(codes.InvalidArgument, err.Error())
	}
	return staging{usage: u, path: resolve(path), binding: b, sealed: sealed}, nil
}

// NodeStageVolume attaches a volume. It creates the file system if the volume is blank, mounts it, and grows it to the volume's size.
func (s *Server) NodeStageVolume(ctx context.Context, r *csi.NodeStageVolumeRequest) (*csi.NodeStageVolumeResponse, error) {
	u, err := parseUsage(r.GetVolumeCapability())
	if err := checkRequest(r.GetVolumeId(), absolute("staging_target_path", r.GetStagingTargetPath()), err); err != nil {
		return nil, err
	}
	want, err := s.parseStaging(r.GetVolumeId(), r.GetStagingTargetPath(), u, r.GetPublishContext())
	if err != nil {
		return nil, err
	}
	err = s.change(ctx, r.GetVolumeId(), func(ctx context.Context, v *volume) error {
		e, _, err := s.stage(ctx, v, want)
		if err != nil {
			return err
		}
		if !u.matches(e) || u.readOnly() != v.readOnly(e) {
			return status.Errorf(codes.AlreadyExists, "the volume is already staged as %s", v.describe(e))
		}
		return s.fill(ctx, v, e)
	})
	if err != nil {
		return nil, err
	}
	return &csi.NodeStageVolumeResponse{}, nil
}

// matches reports whether a mount has the access type and the file system of the usage.
func (u usage) matches(e entry) bool {
	return u.block == e.isNode() && (u.fsType == "" || u.fsType == e.FsType)
}

func (v *volume) describe(e entry) string {
	kind := e.FsType
	if e.isNode() {
		kind = "raw block"
	}
	if v.readOnly(e) {
		return kind + ", read-only"
	}
	return kind + ", writable"
}

// stage returns the volume's mount at the staging path, and whether it is new. The caller checks if an old one suits it.
func (s *Server) stage(ctx context.Context, v *volume, want staging) (e entry, fresh bool, err error) {
	if err := s.dropStale(ctx, v, want); err != nil {
		return entry{}, false, err
	}
	e, staged := v.at(want.path)
	// Without the key, a volume that is staged stays usable, even if the record of its attachment is lost too.
	if staged && (v.settled() || want.sealed || !want.matches(e)) {
		return e, false, nil
	}
	if others := v.targets(want.path); !staged && len(others) > 0 {
		return entry{}, false, status.Errorf(codes.FailedPrecondition, "the volume is not staged at %s, but is mounted at %s: "+
			"delete the pods that use it on this node", want.path, others[0].MountPoint)
	}
	e, err = s.attach(ctx, v, want)
	if err == nil {
		s.log.Info("staged", zap.String("volume", v.id), zap.String("path", want.path), zap.String("as", v.describe(e)))
		s.setFailure(v.id, nil)
		return e, true, nil
	}
	if !staged {
		err = s.undoStage(ctx, v, want.path, err)
		s.setFailure(v.id, err)
	}
	return entry{}, false, err
}

// undoStage removes what a failed stage has made, and returns the error for the caller.
func (s *Server) undoStage(ctx context.Context, v *volume, path string, cause error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupMax)
	defer cancel()
	err := s.refresh(v)
	if err == nil {
		err = s.unstage(ctx, v, path)
	}
	if err != nil {
		return status.Errorf(codes.Unavailable, "%s; the cleanup failed too: %s", status.Convert(cause).Message(), status.Convert(err).Message())
	}
	return cause
}

// dropStale detaches a device that must not be used again: one of an earlier binding, or with a file system that has failed.
func (s *Server) dropStale(ctx context.Context, v *volume, want staging) error {
	if v.disk.name == "" {
		return nil
	}
	targets := v.targets(want.path)
	if a := v.attachment; a != nil && a.Binding != want.binding.Number {
		if want.sealed {
			return s.sealedError()
		}
		if a.Binding > want.binding.Number && a.State != host.Failed {
			return status.Errorf(codes.FailedPrecondition, "the publish context is out of date: it has binding %d, and the volume is attached with %d",
				want.binding.Number, a.Binding)
		}
		s.log.Warn("dropping the device of a revoked binding, with its unwritten data", zap.String("volume", v.id), zap.Uint64("binding", a.Binding))
		return s.dropFenced(ctx, v, want.path)
	}
	e, staged := v.at(want.path)
	switch {
	case want.sealed:
		return nil
	case !staged && v.attachment == nil && len(targets) == 0: // it was open when it was detached by force
		return oldDeviceError(s.detach(ctx, v, false))
	case !staged:
		return nil
	case v.attachment == nil && len(targets) == 0:
		s.log.Warn("attaching a volume again, because its record is lost", zap.String("volume", v.id))
	case !s.failed(e):
		return nil
	case len(targets) > 0:
		return status.Errorf(codes.FailedPrecondition, "the file system has failed after I/O errors, and is still mounted at %s: "+
			"delete the pods that use it on this node", targets[0].MountPoint)
	default:
		s.log.Warn("mounting a failed file system again", zap.String("volume", v.id))
	}
	return s.unstage(ctx, v, want.path)
}

// dropFenced fails the I/O of a device whose binding was revoked, so that its users can exit, and detaches it. Its target
// paths become empty files: a container that restarts with an empty directory would write to the node's own disk.
func (s *Server) dropFenced(ctx context.Context, v *volume, path string) error {
	targets := v.targets(path)
	for _, e := range v.mounts.others(v.devices()) {
		if e.isNode() || e.of(v.loop) { // package host does not see these
			if _, err := s.unmount(v, e.MountPoint); err != nil {
				return err
			}
		}
	}
	err := errors.Join(s.detach(ctx, v, true), s.refresh(v))
	for _, e := range targets {
		if _, mounted := v.mounts.at(e.MountPoint); !mounted {
			err = errors.Join(err, s.claim(v, e.MountPoint, true))
		}
	}
	if err == nil && v.disk.name != "" {
		err = fmt.Errorf("a process has %s open", v.disk.path())
	}
	return oldDeviceError(err)
}

// oldDeviceError explains an error of detaching a device that must not be used again.
func oldDeviceError(err error) error {
	if err == nil {
		return nil
	}
	return status.Errorf(codes.Unavailable, "the node still has the device of an earlier attachment: delete the pod that used it, "+
		"if it is not terminating already (%s)", status.Convert(err).Message())
}

func (s *Server) sealedError() error {
	return status.Errorf(codes.FailedPrecondition, "%v. This happens when the node's state directory was lost. Stop the pods that use the volume on "+
		"node %s, wait until its VolumeAttachment is gone, and start them again", publish.ErrSealed, s.name)
}

// attach attaches the volume and mounts it at the staging path, or completes that.
func (s *Server) attach(ctx context.Context, v *volume, want staging) (entry, error) {
	if want.sealed {
		return entry{}, s.sealedError()
	}
	path := want.path
	if want.block {
		path = v.nodeIn(path)
	}
	if _, staged := v.at(want.path); !staged {
		if err := s.claimStaging(v, want); err != nil {
			return entry{}, err
		}
	}
	if _, err := s.host.Attach(ctx, s.spec(v.id, want)); err != nil {
		return entry{}, err
	}
	if err := s.refresh(v); err != nil {
		return entry{}, err
	}
	if v.disk.name == "" {
		return entry{}, errors.New("the volume is attached, but has no multipath device")
	}
	if e, staged := v.at(want.path); staged {
		return e, nil
	}
	var err error
	switch {
	case want.block:
		err = s.bindNode(v, path, want.readerOnly)
	case want.readerOnly:
		err = s.mountReader(ctx, v, want)
	}
	if err := errors.Join(err, s.refresh(v)); err != nil {
		return entry{}, err
	}
	e, staged := v.at(want.path)
	if !staged {
		return entry{}, fmt.Errorf("the mount table does not show the volume at %s", path)
	}
	return e, nil
}

// claimStaging prepares the staging path, and for a raw block volume the file in it.
func (s *Server) claimStaging(v *volume, want staging) error {
	if _, occupied := v.mounts.at(want.path); occupied {
		return occupiedError(v, want.path)
	}
	if err := s.claim(v, want.path, false); err != nil || !want.block {
		return err
	}
	return s.claim(v, v.nodeIn(want.path), true)
}

func (s *Server) spec(id string, want staging) host.Spec {
	b := want.binding
	spec := host.Spec{
		Name: b.Volume, NAA: id, Host: s.name, Binding: b.Number, Target: b.Target, Initiator: b.Initiator, Shared: want.shared,
		CHAP:  host.CHAP{User: b.User, Secret: b.Secret, MutualUser: b.MutualUser, MutualSecret: b.MutualSecret},
		Guest: want.block,
	}
	for _, p := range b.Portals {
		spec.Portals = append(spec.Portals, host.Portal{Gateway: p.Gateway, Address: p.Address})
	}
	if !want.block && !want.readerOnly {
		spec.Mount = &host.Mount{Dir: want.path, Type: want.fsType, Format: !want.readOnly(), Options: want.flags}
	}
	return spec
}

func (s *Server) bindNode(v *volume, path string, readOnly bool) (err error) {
	d := v.disk
	if readOnly {
		if d, err = s.readOnlyDevice(v); err != nil {
			return err
		}
	}
	return s.kernel.bind(d.path(), path, false)
}

// mountReader mounts a file system that other nodes may be reading.
func (s *Server) mountReader(ctx context.Context, v *volume, want staging) error {
	d, err := s.readOnlyDevice(v)
	if err != nil {
		return err
	}
	for _, fsType := range host.FileSystems {
		if want.fsType != "" && want.fsType != fsType {
			continue
		}
		options := append(slices.Clone(want.flags), "ro", "_netdev")
		if fsType == "xfs" {
			options = append(options, "nouuid") // clones have the UUID of their source
		}
		failure := s.kernel.mount(ctx, d, want.path, fsType, options)
		if failure == nil {
			return nil
		}
		err = errors.Join(err, failure)
	}
	return status.Errorf(codes.FailedPrecondition, "cannot mount the volume without writing to it. If it is blank, or a snapshot of a mounted "+
		"file system, mount it ReadWriteOnce first. The mount option norecovery reads such a snapshot without its latest changes. Mount failed %v", err)
}

// fill grows a staged file system that is smaller than its volume, as after a restore to a larger claim. If the file system
// refuses, its data stays accessible, and the volume's health reports the problem.
func (s *Server) fill(ctx context.Context, v *volume, e entry) error {
	if e.isNode() || v.readOnly(e) || v.attachment == nil {
		return nil
	}
	_, err := s.host.Resize(ctx, v.id, 0)
	if errors.Is(err, host.ErrNoPath) || errors.Is(err, context.DeadlineExceeded) {
		return status.Errorf(codes.Unavailable, "grow the file system: %v", err)
	}
	if err != nil {
		s.log.Warn("cannot grow the file system", zap.String("volume", v.id), zap.Error(err))
	}
	s.setFailure(v.id, err)
	return nil
}

// NodeUnstageVolume unmounts and detaches a volume. It also works when the volume has no path.
func (s *Server) NodeUnstageVolume(ctx context.Context, r *csi.NodeUnstageVolumeRequest) (*csi.NodeUnstageVolumeResponse, error) {
	if err := checkRequest(r.GetVolumeId(), absolute("staging_target_path", r.GetStagingTargetPath())); err != nil {
		return nil, err
	}
	err := s.change(ctx, r.GetVolumeId(), func(ctx context.Context, v *volume) error {
		s.setFailure(v.id, nil)
		return s.unstage(ctx, v, resolve(r.GetStagingTargetPath()))
	})
	if err != nil {
		return nil, err
	}
	return &csi.NodeUnstageVolumeResponse{}, nil
}

func (s *Server) unstage(ctx context.Context, v *volume, path string) error {
	_, staged := v.at(path)
	if targets := v.targets(path); len(targets) > 0 {
		if !staged { // it is staged elsewhere
			return nil
		}
		return status.Errorf(codes.FailedPrecondition, "the volume is still mounted at %s", targets[0].MountPoint)
	}
	// Package host unmounts what it has mounted, because it first has to fail the I/O that waits for a path.
	if v.attachment == nil || v.attachment.MountPoint != path {
		if _, err := s.unmount(v, path); err != nil {
			return err
		}
	}
	if _, mounted := v.mounts.at(path); !mounted {
		if err := s.release(v, v.nodeIn(path)); err != nil {
			return err
		}
	}
	if v.attachment == nil && v.disk.name == "" {
		return nil
	}
	if err := s.detach(ctx, v, false); err != nil {
		return err
	}
	if v.disk.name != "" {
		return status.Errorf(codes.Unavailable, "the device %s of the volume still exists", v.disk.path())
	}
	s.log.Info("unstaged", zap.String("volume", v.id), zap.String("path", path))
	return nil
}
