package controller

import (
	"cmp"
	"context"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// rangesMax bounds the ranges in one message of a stream.
const rangesMax = 4096

// GetMetadataAllocated implements csi.SnapshotMetadataServer.
func (s *Server) GetMetadataAllocated(r *csi.GetMetadataAllocatedRequest, stream csi.SnapshotMetadata_GetMetadataAllocatedServer) error {
	if r.GetSnapshotId() == "" {
		return missing("the snapshot id")
	}
	v, to, err := s.readSnapshot(stream.Context(), r.GetSnapshotId())
	if err != nil {
		return err
	}
	return s.diff(stream.Context(), v, nil, to, r, func(ranges []*csi.BlockMetadata) error {
		return stream.Send(&csi.GetMetadataAllocatedResponse{
			BlockMetadataType: csi.BlockMetadataType_VARIABLE_LENGTH, VolumeCapacityBytes: int64(to.GetSize()), BlockMetadata: ranges,
		})
	})
}

// GetMetadataDelta implements csi.SnapshotMetadataServer. The result includes the ranges that were unmapped.
func (s *Server) GetMetadataDelta(r *csi.GetMetadataDeltaRequest, stream csi.SnapshotMetadata_GetMetadataDeltaServer) error {
	if r.GetBaseSnapshotId() == "" || r.GetTargetSnapshotId() == "" {
		return missing("the id of the base or the target snapshot")
	}
	_, from, err := s.readSnapshot(stream.Context(), r.GetBaseSnapshotId())
	if err != nil {
		return err
	}
	v, to, err := s.readSnapshot(stream.Context(), r.GetTargetSnapshotId())
	switch {
	case err != nil:
		return err
	case from.GetVolumeId() != to.GetVolumeId():
		return invalid("the base and the target are snapshots of different volumes")
	case from.GetCut() >= to.GetCut():
		return invalid("the base snapshot must be older than the target snapshot")
	}
	return s.diff(stream.Context(), v, from, to, r, func(ranges []*csi.BlockMetadata) error {
		return stream.Send(&csi.GetMetadataDeltaResponse{
			BlockMetadataType: csi.BlockMetadataType_VARIABLE_LENGTH, VolumeCapacityBytes: int64(to.GetSize()), BlockMetadata: ranges,
		})
	})
}

// rangesRequest is a request for a stream of ranges.
type rangesRequest interface {
	GetStartingOffset() int64
	GetMaxResults() int32
}

// diff sends the ranges that differ between two snapshots of v, or those with data if from is nil. It sends at least one
// message, from which the caller learns the capacity.
func (s *Server) diff(
	ctx context.Context, v *metav1.Volume, from, to *metav1.Snapshot, r rangesRequest, send func([]*csi.BlockMetadata) error,
) error {
	switch {
	case r.GetMaxResults() < 0:
		return invalid("max_results must not be negative")
	case r.GetStartingOffset() < 0 || uint64(r.GetStartingOffset()) > to.GetSize():
		return status.Errorf(codes.OutOfRange, "the starting offset %d is outside the snapshot, which has %d bytes", r.GetStartingOffset(), to.GetSize())
	}
	start := uint64(r.GetStartingOffset())
	sent := false
	stripe := uint64(v.GetChunkSize()) * uint64(v.GetStripeCount()) // the cluster starts a comparison only at a stripe
	for at := start - start%stripe; at < to.GetSize() && start < to.GetSize(); {
		step, cancel := context.WithTimeout(ctx, callMax)
		reply, err := s.admin.DiffSnapshots(step, &metav1.DiffSnapshotsRequest{VolumeId: v.GetId(), From: from.GetCut(), To: to.GetCut(), Offset: at})
		cancel()
		if err != nil {
			return transient(err) // FAILED_PRECONDITION would mean that there is no changed block tracking
		}
		if reply.GetNext() <= at {
			return status.Errorf(codes.Internal, "the comparison does not advance beyond offset %d", at)
		}
		var ranges []*csi.BlockMetadata
		for _, c := range reply.GetChanges() {
			first := max(c.GetOffset(), start-start%sizeUnit)
			end := min(c.GetOffset()+c.GetLength(), to.GetSize())
			if end > max(first, start) && (from != nil || c.GetData() || c.GetLost()) {
				ranges = append(ranges, &csi.BlockMetadata{ByteOffset: int64(first), SizeBytes: int64(end - first)})
			}
		}
		for part := range slices.Chunk(ranges, int(min(cmp.Or(r.GetMaxResults(), rangesMax), rangesMax))) {
			if err := send(part); err != nil {
				return err
			}
			sent = true
		}
		at = reply.GetNext()
	}
	if !sent {
		return send(nil)
	}
	return nil
}
