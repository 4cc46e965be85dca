package controller

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// tokenPrefix starts a page token. The rest is the last id of the previous page, so a token stays valid when entries
// come and go.
const tokenPrefix = "after:"

// pageRequest is a request for a list.
type pageRequest interface {
	GetMaxEntries() int32
	GetStartingToken() string
}

// page sorts entries by id, and returns those that r asks for with the token of the next page.
func page[T any](entries []T, id func(T) string, r pageRequest) (_ []T, next string, err error) {
	after, ok := strings.CutPrefix(r.GetStartingToken(), tokenPrefix)
	switch {
	case r.GetMaxEntries() < 0:
		return nil, "", invalid("max_entries must not be negative")
	case !ok && after != "":
		return nil, "", status.Errorf(codes.Aborted, "%.140q is not a token of this driver: start the list again", after)
	}
	entries = slices.DeleteFunc(entries, func(e T) bool { return id(e) <= after })
	slices.SortFunc(entries, func(a, b T) int { return cmp.Compare(id(a), id(b)) })
	if n := int(r.GetMaxEntries()); n > 0 && n < len(entries) {
		return entries[:n], tokenPrefix + id(entries[n-1]), nil
	}
	return entries, "", nil
}

// reachable returns the driver's volumes, even hidden ones, and those without an owner.
func (c call) reachable(ctx context.Context) ([]*metav1.Volume, error) {
	reply, err := c.admin.ListVolumes(ctx, &metav1.ListVolumesRequest{})
	return slices.DeleteFunc(reply.GetVolumes(), func(v *metav1.Volume) bool {
		return c.foreign(v) || v.GetState() == metav1.VolumeState_VOLUME_STATE_DELETING
	}), fromAPI(err)
}

// volumes returns the volumes to list. It includes the published volumes of static PersistentVolumes, because the
// attacher would otherwise publish them again and again.
func (c call) volumes(ctx context.Context) ([]*metav1.Volume, error) {
	all, err := c.reachable(ctx)
	return slices.DeleteFunc(all, func(v *metav1.Volume) bool {
		return c.hides(v) || !c.owns(v) && !slices.ContainsFunc(v.GetBindings(), isNode)
	}), err
}

// ListVolumes implements csi.ControllerServer.
func (s *Server) ListVolumes(ctx context.Context, r *csi.ListVolumesRequest) (*csi.ListVolumesResponse, error) {
	ctx, c, end, err := s.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	all, err := c.volumes(ctx)
	if err != nil {
		return nil, err
	}
	out := &csi.ListVolumesResponse{}
	if all, out.NextToken, err = page(all, volumeID, r); err != nil {
		return nil, err
	}
	for _, v := range all {
		out.Entries = append(out.Entries, &csi.ListVolumesResponse_Entry{
			Volume: volumeMessage(v), Status: &csi.ListVolumesResponse_VolumeStatus{PublishedNodeIds: publishedNodes(v)},
		})
	}
	return out, nil
}

// snapshots returns those snapshots of the reachable volumes that have been taken and meet a condition.
func (c call) snapshots(ctx context.Context, meets func(*metav1.Snapshot) bool) (out []*csi.Snapshot, err error) {
	all, err := c.allSnapshots(ctx)
	if err != nil {
		return nil, err
	}
	volumes, err := c.reachable(ctx)
	if err != nil {
		return nil, err
	}
	ids := map[uint64]string{}
	for _, v := range volumes {
		ids[v.GetId()] = volumeID(v)
	}
	for _, s := range all {
		taken := ready(s) || s.GetState() == metav1.SnapshotState_SNAPSHOT_STATE_INCOMPLETE
		if id := ids[s.GetVolumeId()]; id != "" && taken && meets(s) {
			out = append(out, snapshotMessage(id, s))
		}
	}
	return out, nil
}

// ListSnapshots implements csi.ControllerServer. It finds an administrator's snapshot only by its id.
func (s *Server) ListSnapshots(ctx context.Context, r *csi.ListSnapshotsRequest) (*csi.ListSnapshotsResponse, error) {
	ctx, c, end, err := s.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	var all []*csi.Snapshot
	if r.GetSnapshotId() == "" {
		all, err = c.snapshots(ctx, func(s *metav1.Snapshot) bool { return takenByDriver(s.GetName()) })
	} else if v, found, failed := c.snapshot(ctx, r.GetSnapshotId()); failed == nil {
		all = append(all, snapshotMessage(volumeID(v), found))
	} else {
		err = except(codes.NotFound, failed)
	}
	if err != nil {
		return nil, err
	}
	if volume := r.GetSourceVolumeId(); volume != "" {
		all = slices.DeleteFunc(all, func(s *csi.Snapshot) bool { return s.GetSourceVolumeId() != volume })
	}
	out := &csi.ListSnapshotsResponse{}
	if all, out.NextToken, err = page(all, (*csi.Snapshot).GetSnapshotId, r); err != nil {
		return nil, err
	}
	for _, snapshot := range all {
		out.Entries = append(out.Entries, &csi.ListSnapshotsResponse_Entry{Snapshot: snapshot})
	}
	return out, nil
}
