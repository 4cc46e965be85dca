package controller

import (
	"context"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// groupMax is the cluster's limit for the volumes of one snapshot.
const groupMax = 64

// GroupControllerGetCapabilities implements csi.GroupControllerServer.
func (*Server) GroupControllerGetCapabilities(
	context.Context, *csi.GroupControllerGetCapabilitiesRequest,
) (*csi.GroupControllerGetCapabilitiesResponse, error) {
	return &csi.GroupControllerGetCapabilitiesResponse{Capabilities: []*csi.GroupControllerServiceCapability{{
		Type: &csi.GroupControllerServiceCapability_Rpc{Rpc: &csi.GroupControllerServiceCapability_RPC{
			Type: csi.GroupControllerServiceCapability_RPC_CREATE_DELETE_GET_VOLUME_GROUP_SNAPSHOT,
		}},
	}}}, nil
}

// CreateVolumeGroupSnapshot implements csi.GroupControllerServer.
func (s *Server) CreateVolumeGroupSnapshot(
	ctx context.Context, r *csi.CreateVolumeGroupSnapshotRequest,
) (*csi.CreateVolumeGroupSnapshotResponse, error) {
	ids := slices.Compact(slices.Sorted(slices.Values(r.GetSourceVolumeIds())))
	switch {
	case r.GetName() == "":
		return nil, missing("the name")
	case len(ids) == 0:
		return nil, missing("the list of source volumes")
	case len(ids) > groupMax:
		return nil, status.Errorf(codes.FailedPrecondition, "a group snapshot can have %d volumes, not %d: select fewer claims", groupMax, len(ids))
	}
	taken, err := s.takeSnapshot(ctx, fit(groupPrefix, r.GetName(), snapshotNameMax), ids, r.GetParameters())
	if err != nil {
		return nil, err
	}
	return &csi.CreateVolumeGroupSnapshotResponse{GroupSnapshot: groupMessage(taken)}, nil
}

func groupMessage(members []*csi.Snapshot) *csi.VolumeGroupSnapshot {
	return &csi.VolumeGroupSnapshot{
		GroupSnapshotId: members[0].GetGroupSnapshotId(), Snapshots: members, CreationTime: members[0].GetCreationTime(),
		ReadyToUse: !slices.ContainsFunc(members, func(s *csi.Snapshot) bool { return !s.GetReadyToUse() }),
	}
}

// members returns the snapshots of a group that exist. If the caller has a list of them, they must all be in it.
func (c call) members(ctx context.Context, group string, listed []string) ([]*csi.Snapshot, error) {
	if !strings.HasPrefix(group, groupPrefix) {
		return nil, nil
	}
	found, err := c.snapshots(ctx, func(s *metav1.Snapshot) bool { return s.GetName() == group })
	if err != nil || len(listed) == 0 {
		return found, err
	}
	for _, s := range found {
		if !slices.Contains(listed, s.GetSnapshotId()) {
			return nil, invalid("the list of snapshots lacks %s, which is part of the group snapshot", s.GetSnapshotId())
		}
	}
	for _, id := range listed {
		if _, name, _ := parseSnapshotID(id); name != group && len(found) > 0 {
			return nil, invalid("snapshot %.170q is not part of the group snapshot %s", id, group)
		}
	}
	return found, nil
}

// GetVolumeGroupSnapshot implements csi.GroupControllerServer.
func (s *Server) GetVolumeGroupSnapshot(ctx context.Context, r *csi.GetVolumeGroupSnapshotRequest) (*csi.GetVolumeGroupSnapshotResponse, error) {
	group := r.GetGroupSnapshotId()
	if group == "" {
		return nil, missing("the group snapshot id")
	}
	ctx, c, end, err := s.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	found, err := c.members(ctx, group, r.GetSnapshotIds())
	switch {
	case err != nil:
		return nil, err
	case len(found) == 0:
		return nil, status.Errorf(codes.NotFound, "there is no group snapshot %.140q", group)
	case len(found) < len(r.GetSnapshotIds()):
		return nil, invalid("the group snapshot %s has only %d of the %d listed snapshots", group, len(found), len(r.GetSnapshotIds()))
	}
	return &csi.GetVolumeGroupSnapshotResponse{GroupSnapshot: groupMessage(found)}, nil
}

// DeleteVolumeGroupSnapshot implements csi.GroupControllerServer.
func (s *Server) DeleteVolumeGroupSnapshot(
	ctx context.Context, r *csi.DeleteVolumeGroupSnapshotRequest,
) (*csi.DeleteVolumeGroupSnapshotResponse, error) {
	group := r.GetGroupSnapshotId()
	if group == "" {
		return nil, missing("the group snapshot id")
	}
	ctx, c, end, err := s.begin(ctx, snapshotSubject(group))
	if err != nil {
		return nil, err
	}
	defer end()
	found, err := c.members(ctx, group, r.GetSnapshotIds())
	if err != nil {
		return nil, err
	}
	var names, volumes []string
	for _, m := range found {
		names = append(names, byNAA(m.GetSourceVolumeId()))
		volumes = append(volumes, m.GetSourceVolumeId())
	}
	if len(found) > 0 {
		_, err := c.admin.DeleteSnapshot(ctx, &metav1.DeleteSnapshotRequest{Volumes: names, Name: group})
		if is(err, codes.NotFound) { // one has gone since, so none was deleted
			return nil, withCode(codes.Unavailable, err)
		} else if err != nil {
			return nil, fromAPI(err)
		}
	}
	for _, id := range r.GetSnapshotIds() { // a retry finds no members
		if volume, name, ok := parseSnapshotID(id); ok && name == group && !slices.Contains(volumes, volume) {
			volumes = append(volumes, volume)
		}
	}
	for _, id := range volumes {
		if err := c.removeIfHidden(ctx, id); err != nil {
			return nil, err
		}
	}
	return &csi.DeleteVolumeGroupSnapshotResponse{}, nil
}
