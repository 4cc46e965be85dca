package node

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/internal/hosts/host"
)

const lostRecord = "the node's state directory has no record of this volume, so its paths are not repaired and it cannot grow: " +
	"stop the pods that use it on this node, and start them again"

// NodeGetVolumeStats returns the usage of a file system, or the size of a raw block volume. It does not wait for other calls.
func (s *Server) NodeGetVolumeStats(ctx context.Context, r *csi.NodeGetVolumeStatsRequest) (*csi.NodeGetVolumeStatsResponse, error) {
	if err := checkRequest(r.GetVolumeId(), required("volume_path", r.GetVolumePath())); err != nil {
		return nil, err
	}
	// statfs can wait for a path. Then it blocks one thread, not one for each call.
	unlock, err := s.lock(ctx, "statistics of "+r.GetVolumeId())
	if err != nil {
		return nil, err
	}
	defer unlock()
	usage, err := s.statistics(r.GetVolumeId(), r.GetVolumePath())
	if err != nil {
		return nil, withCode(err)
	}
	return &csi.NodeGetVolumeStatsResponse{Usage: usage}, nil
}

func (s *Server) statistics(id, path string) ([]*csi.VolumeUsage, error) {
	v, err := s.inspect(id)
	if err != nil {
		return nil, err
	}
	e, ok := v.at(resolve(path))
	if !ok {
		return nil, notAt(v, path)
	}
	if e.isNode() {
		size, err := s.kernel.size(v.disk)
		return []*csi.VolumeUsage{{Unit: csi.VolumeUsage_BYTES, Total: size}}, err
	}
	st, err := s.kernel.statfs(e.MountPoint)
	if err != nil {
		return nil, fmt.Errorf("statfs %s: %w", path, err)
	}
	bytes := func(blocks uint64) int64 { return int64(blocks * uint64(st.Bsize)) }
	return []*csi.VolumeUsage{
		{Unit: csi.VolumeUsage_BYTES, Total: bytes(st.Blocks), Used: bytes(st.Blocks - st.Bfree), Available: bytes(st.Bavail)},
		{Unit: csi.VolumeUsage_INODES, Total: int64(st.Files), Used: int64(st.Files - st.Ffree), Available: int64(st.Ffree)},
	}, nil
}

// NodeGetVolumeHealth reports lost paths, a failed file system, and why a volume could not be staged. It does no I/O on the volume.
func (s *Server) NodeGetVolumeHealth(_ context.Context, r *csi.NodeGetVolumeHealthRequest) (*csi.NodeGetVolumeHealthResponse, error) {
	if err := checkRequest(r.GetVolumeId()); err != nil {
		return nil, err
	}
	v, err := s.inspect(r.GetVolumeId())
	if err != nil {
		return nil, withCode(err)
	}
	failure := s.lastFailure(v.id)
	if v.attachment == nil && v.disk.name == "" && failure == "" {
		return nil, status.Errorf(codes.NotFound, "volume %s is not attached to this node", v.id)
	}
	return &csi.NodeGetVolumeHealthResponse{VolumeHealth: &csi.VolumeHealth{VolumeId: v.id, HealthStatuses: s.conditions(v, failure)}}, nil
}

func (s *Server) conditions(v *volume, failure string) (out []*csi.VolumeHealth_VolumeHealthEntry) {
	add := func(kind csi.VolumeHealthErrorType, reason, message string) {
		out = append(out, &csi.VolumeHealth_VolumeHealthEntry{Status: kind, Reason: reason, Message: message})
	}
	mounts := v.mounts.others(v.devices())
	failed := slices.ContainsFunc(mounts, s.failed)
	if failed {
		add(csi.VolumeHealthErrorType_INACCESSIBLE, "FileSystemFailed", "the file system has failed after I/O errors: restart the pods that use it")
	}
	switch {
	case failure != "" && len(mounts) == 0:
		add(csi.VolumeHealthErrorType_INACCESSIBLE, "StageFailed", failure)
	case failure != "":
		add(csi.VolumeHealthErrorType_DEGRADED, "FileSystemNotGrown", failure)
	}
	a := v.attachment
	if a == nil {
		if v.disk.name != "" {
			add(csi.VolumeHealthErrorType_DEGRADED, "RecordLost", lostRecord)
		}
		return out
	}
	up := slices.ContainsFunc(a.Paths, func(p host.Path) bool { return p.Up })
	switch {
	case a.State == host.Stale:
		add(csi.VolumeHealthErrorType_INACCESSIBLE, "NotAttached", "the volume has not been attached since the node rebooted")
	case a.State == host.Failed && !up:
		add(csi.VolumeHealthErrorType_INACCESSIBLE, "NoPath", a.Problem)
	case a.State == host.Failed && !failed:
		add(csi.VolumeHealthErrorType_INACCESSIBLE, "DeviceFailed", a.Problem)
	case a.State == host.Degraded:
		add(csi.VolumeHealthErrorType_DEGRADED, "PathsLost", a.Problem)
	}
	return out
}

// NodeGetStorageHealth reports missing software on the node, and the portals through which none of its volumes has a path.
func (s *Server) NodeGetStorageHealth(ctx context.Context, _ *csi.NodeGetStorageHealthRequest) (*csi.NodeGetStorageHealthResponse, error) {
	reply := &csi.NodeGetStorageHealthResponse{}
	add := func(kind csi.StorageHealthErrorType, reason, message string) {
		reply.BackendHealth = append(reply.BackendHealth,
			&csi.NodeGetStorageHealthResponse_StorageBackendHealth{Status: kind, Reason: reason, Message: message})
	}
	if err := s.host.Check(ctx); err != nil {
		add(csi.StorageHealthErrorType_STORAGE_UNREACHABLE, "InitiatorNotReady", err.Error())
	}
	attachments, err := s.host.List()
	if err != nil {
		return nil, withCode(err)
	}
	up := map[string]bool{}
	for _, a := range attachments {
		if (&volume{attachment: a}).settled() {
			for _, p := range a.Paths {
				up[p.Portal] = cmp.Or(up[p.Portal], p.Up)
			}
		}
	}
	down := slices.DeleteFunc(slices.Sorted(maps.Keys(up)), func(portal string) bool { return up[portal] })
	if len(down) > 0 {
		kind := csi.StorageHealthErrorType_STORAGE_DEGRADED
		if len(down) == len(up) {
			kind = csi.StorageHealthErrorType_STORAGE_UNREACHABLE
		}
		add(kind, "PortalsDown", "no volume of this node has a path through "+strings.Join(down, ", "))
	}
	return reply, nil
}
