package controller

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// preparePoll is the interval at which a retry checks the clone that an earlier attempt has started.
const preparePoll = 200 * time.Millisecond

// creation is a CreateVolume call.
type creation struct {
	call
	class
	request *csi.CreateVolumeRequest
	// name is the name of the volume in the cluster.
	name string
	// fromVolume and fromSnapshot are the ids of the source. At most one is set.
	fromVolume, fromSnapshot string
}

// CreateVolume implements csi.ControllerServer.
func (s *Server) CreateVolume(ctx context.Context, r *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	c, err := s.parseCreation(r)
	if err != nil {
		return nil, err
	}
	var end func()
	if ctx, c.call, end, err = s.begin(ctx, "the new volume "+r.GetName()); final(err) {
		return nil, withCode(codes.Unavailable, err) // an earlier attempt may have created the volume
	} else if err != nil {
		return nil, err
	}
	defer end()
	c.name = c.volumeName(r.GetName())
	v, err := c.run(ctx)
	if final(err) {
		if failed := c.undo(ctx); failed != nil {
			return nil, status.Errorf(codes.Unavailable, "%s; cleaning up failed: %s", message(err), message(failed))
		}
	}
	if err != nil {
		return nil, err
	}
	return &csi.CreateVolumeResponse{Volume: volumeMessage(v)}, nil
}

func (s *Server) parseCreation(r *csi.CreateVolumeRequest) (c *creation, err error) {
	source := r.GetVolumeContentSource()
	c = &creation{request: r, fromVolume: source.GetVolume().GetVolumeId(), fromSnapshot: source.GetSnapshot().GetSnapshotId()}
	switch {
	case r.GetName() == "":
		return nil, missing("the name")
	case source != nil && c.source() == "":
		return nil, missing("the id of the source")
	}
	if c.class, err = s.parseClass(r.GetParameters(), r.GetMutableParameters()); err != nil {
		return nil, err
	}
	all := r.GetVolumeCapabilities()
	return c, cmp.Or(checkComplete(all...), checkSupported(all...), checkRange(r.GetCapacityRange()))
}

func (c *creation) source() string { return cmp.Or(c.fromVolume, c.fromSnapshot) }

// find returns the volume that has the name.
func (c *creation) find(ctx context.Context) (*metav1.Volume, error) {
	v, err := c.admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: c.name})
	return v, fromAPI(err)
}

// run creates the volume unless an earlier attempt has, and completes it.
func (c *creation) run(ctx context.Context) (*metav1.Volume, error) {
	v, err := c.find(ctx)
	if is(err, codes.NotFound) {
		if v, err = c.add(ctx); is(err, codes.AlreadyExists) { // the request of an earlier attempt has arrived late
			v, err = c.find(ctx)
		}
	}
	if err != nil {
		return nil, err
	}
	if err := c.checkCompatible(v); err != nil {
		return nil, err
	}
	if unfinished(v) {
		return c.finish(ctx, v)
	}
	size := int64(v.GetSize())
	r := c.request.GetCapacityRange()
	if size < r.GetRequiredBytes() || r.GetLimitBytes() != 0 && size > r.GetLimitBytes() {
		return nil, status.Errorf(codes.AlreadyExists, "volume %s already exists with %d bytes", c.name, size)
	}
	return v, c.setLimit(ctx, volumeID(v), c.limit) // the claim may have another VolumeAttributesClass by now
}

// unfinished reports whether CreateVolume has not returned v yet.
func unfinished(v *metav1.Volume) bool { return v.GetLabels()[labelCreating] != "" }

func (c *creation) checkCompatible(v *metav1.Volume) error {
	var difference string
	switch labels := v.GetLabels(); {
	case !c.owns(v):
		difference = "this driver did not create it"
	case labels[labelSource] != c.source():
		difference = "has another source"
	case labels[labelPool] != c.pool:
		difference = "is in another pool"
	case c.blockSize != 0 && c.blockSize != v.GetLogicalBlock():
		difference = "has another block size"
	case (labels[labelTrash] == "false") != c.noTrash:
		difference = "has another value of the parameter trash"
	default:
		return nil
	}
	return status.Errorf(codes.AlreadyExists, "volume %s already exists, and %s", c.name, difference)
}

func (c *creation) labels() map[string]string {
	labels := map[string]string{
		labelOwner: c.label(), labelPool: c.pool, labelSource: c.source(), labelNamespace: c.namespace, labelClaim: c.claim,
	}
	if c.noTrash {
		labels[labelTrash] = "false"
	}
	if c.source() != "" || c.limit != nil {
		labels[labelCreating] = "true"
	}
	maps.DeleteFunc(labels, func(_, value string) bool { return value == "" })
	return labels
}

// add creates the volume together with its labels.
func (c *creation) add(ctx context.Context) (*metav1.Volume, error) {
	if c.source() != "" {
		return c.clone(ctx)
	}
	r := c.request.GetCapacityRange()
	size, err := chooseSize(r, 0, c.blockSize)
	isXFS := func(capability *csi.VolumeCapability) bool { return capability.GetMount().GetFsType() == "xfs" }
	if err == nil && size < xfsMin && slices.ContainsFunc(c.request.GetVolumeCapabilities(), isXFS) {
		size, err = chooseSize(r, xfsMin, c.blockSize)
	}
	if err != nil {
		return nil, err
	}
	v, err := c.admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{
		Name: c.name, Size: size, LogicalBlock: c.blockSize, Pool: c.pool, Labels: c.labels(), Reserve: c.reserve,
	})
	if is(err, codes.NotFound) { // the pool; in CSI the code is about the source
		return nil, withCode(codes.InvalidArgument, err)
	}
	return v, transient(err)
}

// clone creates the volume with the size of its source.
func (c *creation) clone(ctx context.Context) (*metav1.Volume, error) {
	var from *metav1.Volume
	var snapshot string
	var err error
	if c.fromVolume != "" {
		snapshot = temporaryName(c.name)
		from, err = c.snapshotSource(ctx, snapshot)
	} else {
		var s *metav1.Snapshot
		if from, s, err = c.snapshot(ctx, c.fromSnapshot); err == nil {
			snapshot, err = s.GetName(), c.checkSource(from, s.GetSize())
		}
	}
	if err != nil {
		return nil, err
	}
	v, err := c.admin.CloneVolume(ctx, &metav1.CloneVolumeRequest{
		Volume: byNAA(volumeID(from)), Snapshot: snapshot, Name: c.name, Labels: c.labels(), Reserve: c.reserve,
	})
	return v, transient(err)
}

// checkSource returns an error if a clone of the given size cannot satisfy the request.
func (c *creation) checkSource(from *metav1.Volume, size uint64) error {
	// A source that was moved keeps its StorageClass, so both that pool and the present one are accepted.
	classPool := from.GetLabels()[labelPool]
	pool := cmp.Or(from.GetPool(), classPool)
	if classPool != "" && c.pool != classPool && c.pool != pool {
		return invalid("the source is in pool %q, and a clone stays in the pool of its source: use a StorageClass with that pool, not %q", pool, c.pool)
	}
	if c.blockSize != 0 && c.blockSize != from.GetLogicalBlock() {
		return invalid("the source has blocks of %d bytes: use a StorageClass with that blockSize, or without one", from.GetLogicalBlock())
	}
	_, err := chooseSize(c.request.GetCapacityRange(), size, from.GetLogicalBlock())
	return err
}

// snapshotSource takes the temporary snapshot of the source volume, and returns that volume.
func (c *creation) snapshotSource(ctx context.Context, name string) (*metav1.Volume, error) {
	from, err := c.volume(ctx, c.fromVolume)
	if err != nil {
		return nil, err
	}
	if err := c.checkSource(from, from.GetSize()); err != nil {
		return nil, err
	}
	if apistate.FlattenRequired(from) && c.owns(from) {
		if _, err := c.admin.FlattenVolume(ctx, &metav1.FlattenVolumeRequest{Name: byNAA(c.fromVolume)}); err != nil {
			return nil, transient(err)
		}
		return nil, status.Errorf(codes.Unavailable, "the source has the longest possible chain of bases, and is being flattened first: "+
			"see ashlar volume show %s", from.GetName())
	}
	_, err = c.admin.CreateSnapshot(ctx, &metav1.CreateSnapshotRequest{Volumes: []string{byNAA(c.fromVolume)}, Name: name})
	return from, transient(except(codes.AlreadyExists, err))
}

// dropTemporary deletes the temporary snapshot, if there is one. The clone keeps its data.
func (c *creation) dropTemporary(ctx context.Context) error {
	if !volumeIDForm.MatchString(c.fromVolume) {
		return nil
	}
	return transient(c.deleteSnapshot(ctx, temporaryName(c.name), c.fromVolume))
}

// finish takes the steps that follow the creation. Each does nothing if an earlier attempt has taken it.
func (c *creation) finish(ctx context.Context, v *metav1.Volume) (_ *metav1.Volume, err error) {
	id := volumeID(v)
	for v.GetState() == metav1.VolumeState_VOLUME_STATE_PREPARING {
		if wait.Sleep(ctx, preparePoll) != nil {
			return nil, status.Errorf(codes.Unavailable, "the clone has not finished yet: see ashlar volume show %s", c.name)
		}
		if v, err = c.volume(ctx, id); err != nil {
			return nil, err
		}
	}
	if err := c.dropTemporary(ctx); err != nil {
		return nil, err
	}
	if v, err = c.enlarge(ctx, v, c.request.GetCapacityRange()); err != nil {
		return nil, err
	}
	if err := c.setLimit(ctx, id, c.limit); err != nil {
		return nil, err
	}
	if apistate.FlattenAdvised(v) {
		_, err := c.admin.FlattenVolume(ctx, &metav1.FlattenVolumeRequest{Name: byNAA(id)})
		if err = except(codes.ResourceExhausted, err); err != nil { // the clone works without it
			return nil, transient(err)
		}
	}
	v, err = c.admin.LabelVolume(ctx, &metav1.LabelVolumeRequest{Name: byNAA(id), Remove: []string{labelCreating}})
	return v, transient(err)
}

// undo deletes what this and earlier attempts have created, unless the volume is complete. Nobody has used an unfinished
// volume, so it bypasses the trash.
func (c *creation) undo(ctx context.Context) error {
	v, err := c.find(ctx)
	if err == nil && unfinished(v) && c.checkCompatible(v) == nil {
		_, err = c.admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: byNAA(volumeID(v)), Now: true, WithSnapshots: true})
	}
	if err := except(codes.NotFound, err); err != nil {
		return err
	}
	return except(codes.PermissionDenied, c.dropTemporary(ctx)) // then it could not have been taken either
}
