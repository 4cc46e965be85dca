package controller

import (
	"context"
	"slices"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// settleMax is how long bad news about the cluster must last to be reported, and settlePoll the interval of the checks.
const settleMax, settlePoll = 4 * time.Second, time.Second

// ControllerGetVolumeHealth implements csi.ControllerServer.
func (s *Server) ControllerGetVolumeHealth(
	ctx context.Context, r *csi.ControllerGetVolumeHealthRequest,
) (*csi.ControllerGetVolumeHealthResponse, error) {
	if r.GetVolumeId() == "" {
		return nil, missing("the volume id")
	}
	ctx, c, end, err := s.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	v, err := c.volume(ctx, r.GetVolumeId())
	if err != nil {
		return nil, err
	}
	t, err := c.troubles(ctx)
	if err != nil {
		return nil, err
	}
	return &csi.ControllerGetVolumeHealthResponse{VolumeHealth: t.health(v)}, nil
}

// ControllerListVolumeHealth implements csi.ControllerServer. It omits healthy volumes.
func (s *Server) ControllerListVolumeHealth(
	ctx context.Context, r *csi.ControllerListVolumeHealthRequest,
) (*csi.ControllerListVolumeHealthResponse, error) {
	ctx, c, end, err := s.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	volumes, err := c.volumes(ctx)
	if err != nil {
		return nil, err
	}
	t, err := c.troubles(ctx)
	if err != nil {
		return nil, err
	}
	out := &csi.ControllerListVolumeHealthResponse{}
	for _, v := range volumes {
		if h := t.health(v); len(h.GetHealthStatuses()) > 0 {
			out.Entries = append(out.Entries, h)
		}
	}
	out.Entries, out.NextToken, err = page(out.GetEntries(), (*csi.VolumeHealth).GetVolumeId, r)
	return out, err
}

// troubles has the ids of the copysets with a replica that is down, and of those in a full pool.
type troubles struct{ degraded, full map[uint64]bool }

// settled calls look until it finds nothing wrong, for at most settleMax. A metaserver that has just become active shows
// chunkservers as down, and pools without their space, until the heartbeats arrive.
func settled(ctx context.Context, look func() (wrong bool, err error)) error {
	var since time.Time
	for {
		wrong, err := look()
		if since.IsZero() {
			since = time.Now()
		}
		if err != nil || !wrong || time.Since(since) >= settleMax {
			return fromAPI(err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(settlePoll):
		}
	}
}

func (c call) troubles(ctx context.Context) (troubles, error) {
	var copysets *metav1.ListCopysetsReply
	var pools *metav1.ListPoolsReply
	down := func(set *metav1.Copyset) bool {
		return slices.ContainsFunc(set.GetPeers(), func(p *metav1.Peer) bool { return !p.GetUp() })
	}
	warns := func(p *metav1.Pool) bool { return len(p.GetWarnings()) > 0 }
	err := settled(ctx, func() (_ bool, err error) {
		if copysets, err = c.admin.ListCopysets(ctx, &metav1.ListCopysetsRequest{}); err == nil {
			pools, err = c.admin.ListPools(ctx, &metav1.ListPoolsRequest{})
		}
		return slices.ContainsFunc(copysets.GetCopysets(), down) || slices.ContainsFunc(pools.GetPools(), warns), err
	})
	t := troubles{map[uint64]bool{}, map[uint64]bool{}}
	for _, set := range copysets.GetCopysets() {
		t.degraded[set.GetId()] = down(set)
		t.full[set.GetId()] = slices.ContainsFunc(pools.GetPools(), func(p *metav1.Pool) bool {
			return p.GetName() == set.GetPool() && p.GetUsableCapacity() > 0 && p.GetUsableFree() == 0
		})
	}
	return t, err
}

// uses reports whether a volume has one of the copysets.
func uses(v *metav1.Volume, copysets map[uint64]bool) bool {
	return slices.ContainsFunc(v.GetRanges(), func(r *metav1.Range) bool {
		return slices.ContainsFunc(r.GetCopysets(), func(id uint64) bool { return copysets[id] })
	})
}

func (t troubles) health(v *metav1.Volume) *csi.VolumeHealth {
	const degraded, inaccessible = csi.VolumeHealthErrorType_DEGRADED, csi.VolumeHealthErrorType_INACCESSIBLE
	out := &csi.VolumeHealth{VolumeId: volumeID(v)}
	state := v.GetState()
	show := "see ashlar volume show " + v.GetName()
	for _, e := range []struct {
		applies         bool
		status          csi.VolumeHealthErrorType
		reason, message string
	}{
		{v.GetStalled() != "", inaccessible, "NoQuorum", "I/O is stalled: " + v.GetStalled()},
		{
			state == metav1.VolumeState_VOLUME_STATE_DOUBTED, inaccessible, "NeedsConfirmation",
			"the volume needs confirmation after a salvage or a metadata restore: " + show,
		},
		{state == metav1.VolumeState_VOLUME_STATE_RECONCILING, inaccessible, "Reconciling", "the volume is being checked after a metadata restore"},
		{state == metav1.VolumeState_VOLUME_STATE_ROLLING_BACK, inaccessible, "RollingBack", "the volume is being rolled back to a snapshot"},
		{state == metav1.VolumeState_VOLUME_STATE_PREPARING, inaccessible, "Preparing", "a clone or import has not finished: " + show},
		{v.GetLost() != nil, csi.VolumeHealthErrorType_DATA_LOSS, "LostBlocks", "blocks were lost in a salvage: " + show},
		{uses(v, t.degraded), degraded, "ReplicaDown", "a chunkserver with a replica is down: see ashlar cluster status"},
		{uses(v, t.full) && !v.GetReserved(), degraded, "PoolFull", "the pool has no free space: see ashlar cluster space"},
	} {
		if e.applies {
			out.HealthStatuses = append(out.HealthStatuses, &csi.VolumeHealth_VolumeHealthEntry{Status: e.status, Reason: e.reason, Message: e.message})
		}
	}
	return out
}
