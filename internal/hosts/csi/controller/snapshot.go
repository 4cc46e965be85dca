package controller

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// allSnapshots lists the snapshots of all volumes. Listing those of one volume would make the chunkservers count their
// space.
func (c call) allSnapshots(ctx context.Context) ([]*metav1.Snapshot, error) {
	reply, err := c.admin.ListSnapshots(ctx, &metav1.ListSnapshotsRequest{})
	return reply.GetSnapshots(), fromAPI(err)
}

// named lists the snapshots of all volumes that have a name.
func (c call) named(ctx context.Context, name string) ([]*metav1.Snapshot, error) {
	all, err := c.allSnapshots(ctx)
	return slices.DeleteFunc(all, func(s *metav1.Snapshot) bool {
		return s.GetName() != name || s.GetState() == metav1.SnapshotState_SNAPSHOT_STATE_DELETING
	}), err
}

func ready(s *metav1.Snapshot) bool { return s.GetState() == metav1.SnapshotState_SNAPSHOT_STATE_READY }

// snapshot returns a snapshot that is ready, and its volume.
func (c call) snapshot(ctx context.Context, id string) (*metav1.Volume, *metav1.Snapshot, error) {
	volume, name, ok := parseSnapshotID(id)
	if !ok {
		return nil, nil, status.Errorf(codes.NotFound, "there is no snapshot %.170q: a snapshot's id is NAA@NAME, with the NAA designator "+
			"of its volume (ashlar volume show NAME)", id)
	}
	v, err := c.anyVolume(ctx, volume)
	if err != nil {
		return nil, nil, err
	}
	s, err := c.admin.ShowSnapshot(ctx, &metav1.ShowSnapshotRequest{Volume: byNAA(volume), Name: name, NoSpace: true})
	return v, s, transient(err)
}

func snapshotMessage(volume string, s *metav1.Snapshot) *csi.Snapshot {
	out := &csi.Snapshot{
		SnapshotId: snapshotID(volume, s.GetName()), SourceVolumeId: volume, SizeBytes: int64(s.GetSize()),
		CreationTime: timestamppb.New(time.UnixMilli(s.GetCreatedUnixMs())), ReadyToUse: ready(s),
	}
	if strings.HasPrefix(s.GetName(), groupPrefix) {
		out.GroupSnapshotId = s.GetName()
	}
	return out
}

// CreateSnapshot implements csi.ControllerServer.
func (s *Server) CreateSnapshot(ctx context.Context, r *csi.CreateSnapshotRequest) (*csi.CreateSnapshotResponse, error) {
	switch {
	case r.GetName() == "":
		return nil, missing("the name")
	case r.GetSourceVolumeId() == "":
		return nil, missing("the id of the source volume")
	}
	taken, err := s.takeSnapshot(ctx, fit(singlePrefix, r.GetName(), snapshotNameMax), []string{r.GetSourceVolumeId()}, r.GetParameters())
	if err != nil {
		return nil, err
	}
	return &csi.CreateSnapshotResponse{Snapshot: taken[0]}, nil
}

// takeSnapshot is a whole call that takes a snapshot of distinct volumes, unless an earlier attempt has. The result has the
// order of ids.
func (s *Server) takeSnapshot(ctx context.Context, name string, ids []string, parameters map[string]string) ([]*csi.Snapshot, error) {
	if err := checkKeys(parameters, nil); err != nil {
		return nil, err
	}
	subjects := []string{snapshotSubject(name)}
	names := []string{}
	for _, id := range ids {
		subjects, names = append(subjects, volumeSubject(id)), append(names, byNAA(id))
	}
	ctx, c, end, err := s.begin(ctx, subjects...)
	if err != nil {
		return nil, err
	}
	defer end()
	found, err := c.named(ctx, name)
	if err != nil {
		return nil, err
	}
	lookUp := c.volume
	if len(found) > 0 {
		lookUp = c.anyVolume // the claim may have been deleted since
	}
	volumes := make([]*metav1.Volume, len(ids))
	for i, id := range ids {
		if volumes[i], err = lookUp(ctx, id); err != nil {
			return nil, err
		}
		if v := volumes[i]; c.foreign(v) { // the driver would neither list nor delete the snapshot
			return nil, status.Errorf(codes.FailedPrecondition, "volume %s belongs to a driver with another prefix: take it over first "+
				"(ashlar volume label %[1]s '%[2]s=%[3]s')", v.GetName(), labelOwner, c.label())
		}
	}
	if len(found) > 0 {
		out, err := matchSnapshots(name, volumes, found)
		if err != nil || !slices.ContainsFunc(found, func(s *metav1.Snapshot) bool { return !ready(s) }) {
			return out, err
		}
	}
	// If an earlier attempt is still taking the snapshot, the cluster waits for its outcome.
	reply, err := c.admin.CreateSnapshot(ctx, &metav1.CreateSnapshotRequest{Volumes: names, Name: name})
	found = reply.GetSnapshots()
	err = transient(err)
	if is(err, codes.AlreadyExists) {
		found, err = c.named(ctx, name)
	}
	if err != nil {
		return nil, err
	}
	return matchSnapshots(name, volumes, found)
}

// matchSnapshots returns the snapshot of each volume, or an error unless found has exactly one for each.
func matchSnapshots(name string, volumes []*metav1.Volume, found []*metav1.Snapshot) (out []*csi.Snapshot, err error) {
	for _, v := range volumes {
		if i := slices.IndexFunc(found, func(s *metav1.Snapshot) bool { return s.GetVolumeId() == v.GetId() }); i >= 0 {
			out = append(out, snapshotMessage(volumeID(v), found[i]))
		}
	}
	if len(out) != len(volumes) || len(out) != len(found) {
		return nil, status.Errorf(codes.AlreadyExists, "the snapshot %s already exists for other volumes: see ashlar volume snapshot list", name)
	}
	return out, nil
}

// DeleteSnapshot implements csi.ControllerServer.
func (s *Server) DeleteSnapshot(ctx context.Context, r *csi.DeleteSnapshotRequest) (*csi.DeleteSnapshotResponse, error) {
	volume, name, ok := parseSnapshotID(r.GetSnapshotId())
	switch {
	case r.GetSnapshotId() == "":
		return nil, missing("the snapshot id")
	case !ok:
		return &csi.DeleteSnapshotResponse{}, nil
	}
	ctx, c, end, err := s.begin(ctx, snapshotSubject(name))
	if err != nil {
		return nil, err
	}
	defer end()
	v, _, err := c.snapshot(ctx, r.GetSnapshotId())
	switch {
	case v == nil, is(err, codes.NotFound):
		err = except(codes.NotFound, err)
	case strings.HasPrefix(name, groupPrefix):
		err = invalid("snapshot %s@%s is part of a group snapshot: delete the group snapshot", v.GetName(), name)
	case !takenByDriver(name) || c.foreign(v):
		err = status.Errorf(codes.FailedPrecondition, "this driver did not take snapshot %s@%s, and does not delete it: use the deletion "+
			"policy Retain, or delete it yourself (ashlar volume snapshot delete %[1]s@%[2]s)", v.GetName(), name)
	default: // also if it is incomplete
		err = c.deleteSnapshot(ctx, name, volume)
	}
	if err != nil {
		return nil, err
	}
	return &csi.DeleteSnapshotResponse{}, c.removeIfHidden(ctx, volume)
}

// deleteSnapshot deletes the snapshot of a volume if it exists.
func (c call) deleteSnapshot(ctx context.Context, name, volume string) error {
	_, err := c.admin.DeleteSnapshot(ctx, &metav1.DeleteSnapshotRequest{Volumes: []string{byNAA(volume)}, Name: name})
	return fromAPI(except(codes.NotFound, err))
}

// GetSnapshot implements csi.ControllerServer.
func (s *Server) GetSnapshot(ctx context.Context, r *csi.GetSnapshotRequest) (*csi.GetSnapshotResponse, error) {
	if r.GetSnapshotId() == "" {
		return nil, missing("the snapshot id")
	}
	v, found, err := s.readSnapshot(ctx, r.GetSnapshotId())
	if err != nil {
		return nil, err
	}
	return &csi.GetSnapshotResponse{Snapshot: snapshotMessage(volumeID(v), found)}, nil
}

// readSnapshot is a whole call that reads one snapshot.
func (s *Server) readSnapshot(ctx context.Context, id string) (*metav1.Volume, *metav1.Snapshot, error) {
	ctx, c, end, err := s.begin(ctx)
	if err != nil {
		return nil, nil, err
	}
	defer end()
	return c.snapshot(ctx, id)
}
