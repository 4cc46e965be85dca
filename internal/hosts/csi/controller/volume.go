package controller

import (
	"cmp"
	"context"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// anyVolume returns a volume, even if it is hidden.
func (c call) anyVolume(ctx context.Context, id string) (*metav1.Volume, error) {
	if !volumeIDForm.MatchString(id) {
		return nil, status.Errorf(codes.NotFound, "there is no volume %.140q: a volume's id is its NAA designator, in 32 lower-case "+
			"hexadecimal digits (ashlar volume show NAME)", id)
	}
	v, err := c.admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: byNAA(id)})
	return v, fromAPI(err)
}

// volume returns a volume that is not hidden.
func (c call) volume(ctx context.Context, id string) (*metav1.Volume, error) {
	v, err := c.anyVolume(ctx, id)
	if err == nil && c.hides(v) {
		return nil, status.Errorf(codes.NotFound, "volume %s was deleted, and is only kept for its snapshots: to use it again, "+
			"rename it (ashlar volume rename %s %sNAME)", id, v.GetName(), c.owner)
	}
	return v, err
}

func volumeMessage(v *metav1.Volume) *csi.Volume {
	out := &csi.Volume{VolumeId: volumeID(v), CapacityBytes: int64(v.GetSize())}
	switch source := v.GetLabels()[labelSource]; {
	case strings.Contains(source, "@"):
		out.ContentSource = &csi.VolumeContentSource{
			Type: &csi.VolumeContentSource_Snapshot{Snapshot: &csi.VolumeContentSource_SnapshotSource{SnapshotId: source}},
		}
	case source != "":
		out.ContentSource = &csi.VolumeContentSource{
			Type: &csi.VolumeContentSource_Volume{Volume: &csi.VolumeContentSource_VolumeSource{VolumeId: source}},
		}
	}
	return out
}

// ControllerGetVolume implements csi.ControllerServer.
func (s *Server) ControllerGetVolume(ctx context.Context, r *csi.ControllerGetVolumeRequest) (*csi.ControllerGetVolumeResponse, error) {
	v, err := s.readVolume(ctx, r.GetVolumeId())
	if err != nil {
		return nil, err
	}
	return &csi.ControllerGetVolumeResponse{
		Volume: volumeMessage(v), Status: &csi.ControllerGetVolumeResponse_VolumeStatus{PublishedNodeIds: publishedNodes(v)},
	}, nil
}

// readVolume is a whole call that reads one volume.
func (s *Server) readVolume(ctx context.Context, id string) (*metav1.Volume, error) {
	if id == "" {
		return nil, missing("the volume id")
	}
	ctx, c, end, err := s.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	return c.volume(ctx, id)
}

// ValidateVolumeCapabilities implements csi.ControllerServer.
func (s *Server) ValidateVolumeCapabilities(
	ctx context.Context, r *csi.ValidateVolumeCapabilitiesRequest,
) (*csi.ValidateVolumeCapabilitiesResponse, error) {
	if err := checkComplete(r.GetVolumeCapabilities()...); err != nil {
		return nil, err
	}
	if _, err := s.readVolume(ctx, r.GetVolumeId()); err != nil {
		return nil, err
	}
	_, err := s.parseClass(r.GetParameters(), r.GetMutableParameters())
	out := &csi.ValidateVolumeCapabilitiesResponse{Message: message(cmp.Or(checkSupported(r.GetVolumeCapabilities()...), err))}
	if out.GetMessage() == "" {
		out.Confirmed = &csi.ValidateVolumeCapabilitiesResponse_Confirmed{VolumeCapabilities: r.GetVolumeCapabilities()}
	}
	return out, nil
}

// ControllerExpandVolume implements csi.ControllerServer.
func (s *Server) ControllerExpandVolume(ctx context.Context, r *csi.ControllerExpandVolumeRequest) (*csi.ControllerExpandVolumeResponse, error) {
	switch {
	case r.GetVolumeId() == "":
		return nil, missing("the volume id")
	case r.GetCapacityRange() == nil:
		return nil, missing("the capacity range")
	}
	if err := checkRange(r.GetCapacityRange()); err != nil {
		return nil, err
	}
	ctx, c, end, err := s.begin(ctx, volumeSubject(r.GetVolumeId()))
	if err != nil {
		return nil, err
	}
	defer end()
	v, err := c.volume(ctx, r.GetVolumeId())
	if err != nil {
		return nil, err
	}
	if v, err = c.enlarge(ctx, v, r.GetCapacityRange()); err != nil {
		return nil, err
	}
	// Even for a raw block volume, the node has to rescan the paths and resize the multipath device.
	return &csi.ControllerExpandVolumeResponse{CapacityBytes: int64(v.GetSize()), NodeExpansionRequired: true}, nil
}

// enlarge resizes a volume unless it is large enough.
func (c call) enlarge(ctx context.Context, v *metav1.Volume, r *csi.CapacityRange) (*metav1.Volume, error) {
	size, err := chooseSize(r, v.GetSize(), v.GetLogicalBlock())
	if err != nil || size == v.GetSize() {
		return v, err
	}
	v, err = c.admin.ResizeVolume(ctx, &metav1.ResizeVolumeRequest{Name: byNAA(volumeID(v)), Size: size, Confirmed: new(true)})
	return v, transient(err)
}

// ControllerModifyVolume implements csi.ControllerServer.
func (s *Server) ControllerModifyVolume(ctx context.Context, r *csi.ControllerModifyVolumeRequest) (*csi.ControllerModifyVolumeResponse, error) {
	if r.GetVolumeId() == "" {
		return nil, missing("the volume id")
	}
	parsed, err := s.parseClass(nil, r.GetMutableParameters())
	if err != nil {
		return nil, err
	}
	ctx, c, end, err := s.begin(ctx, volumeSubject(r.GetVolumeId()))
	if err != nil {
		return nil, err
	}
	defer end()
	if _, err := c.volume(ctx, r.GetVolumeId()); err != nil {
		return nil, err
	}
	return &csi.ControllerModifyVolumeResponse{}, c.setLimit(ctx, r.GetVolumeId(), parsed.limit)
}

// setLimit applies limit, which may be nil, to a volume.
func (c call) setLimit(ctx context.Context, id string, limit *metav1.LimitVolumeRequest) error {
	if limit == nil {
		return nil
	}
	limit.Name = byNAA(id)
	_, err := c.admin.LimitVolume(ctx, limit)
	return transient(err)
}

// GetCapacity implements csi.ControllerServer. The largest thin volume can exceed the available capacity.
func (s *Server) GetCapacity(ctx context.Context, r *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
	parsed, err := s.parseClass(r.GetParameters(), nil)
	if err != nil {
		return nil, err
	}
	ctx, c, end, err := s.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	var pool *metav1.Pool
	err = settled(ctx, func() (_ bool, err error) {
		pool, err = c.admin.ShowPool(ctx, &metav1.ShowPoolRequest{Name: parsed.pool})
		return len(pool.GetWarnings()) > 0, except(codes.NotFound, err)
	})
	if err != nil {
		return nil, err
	}
	user, err := c.o.Users.ShowCaller(ctx, &metav1.ShowCallerRequest{})
	if err != nil {
		return nil, fromAPI(err)
	}
	var largest uint64
	if pool.GetUsableFree() > 0 && checkSupported(r.GetVolumeCapabilities()...) == nil {
		largest = largestVolume(pool, user)
	}
	if reserved := cmp.Or(parsed.reserve, new(pool.GetReserveVolumes())); *reserved {
		largest = min(largest, pool.GetUsableFree())
	}
	return &csi.GetCapacityResponse{
		AvailableCapacity: int64(min(pool.GetUsableFree(), largest)), MaximumVolumeSize: wrapperspb.Int64(int64(largest)),
	}, nil
}

// largestVolume returns the size in bytes that the pool's overcommit limit and the user's quota leave for a new volume.
func largestVolume(pool *metav1.Pool, user *metav1.User) uint64 {
	largest := uint64(sizeMax)
	if factor := pool.GetOvercommitMax(); factor != 0 {
		left := factor*float64(pool.GetUsableCapacity()) - float64(pool.GetProvisioned())
		largest = uint64(min(max(left, 0), sizeMax))
	}
	if quota := user.GetQuota(); quota != 0 {
		largest = min(largest, quota-min(user.GetProvisioned(), quota))
	}
	return largest / sizeUnit * sizeUnit
}
