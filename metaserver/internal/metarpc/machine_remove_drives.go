package metarpc

import (
	"context"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A removed machine has no certificate, so its disk agent could neither learn that it may erase a drive, nor report the result.
// The drives are therefore erased first, and the machine stays until then.

// drivesFirstError means that nothing but these disks keeps a machine from being removed.
type drivesFirstError []uint64

func (drivesFirstError) Error() string { return "the drives of the machine are not erased yet" }

// checkDrives returns an error if a machine has drives that can be erased, or are being erased.
func (t *activeTerm) checkDrives(p *clusterview.View, m *metav1.Machine, r *metav1.RemoveMachineRequest) error {
	if r.GetKeepData() || r.GetForce() || m.GetLeaving() {
		return nil
	}
	report := p.DiskReport(m)
	var ids []uint64
	for _, c := range p.Cluster.Chunkservers {
		if (report != nil || t.Inventory.Disks.Expected(m.GetId())) && p.MachineOf(c.ID).GetId() == m.GetId() && t.Topology.Chunkservers.Erasable(c.ID) {
			ids = append(ids, uint64(c.ID))
		}
	}
	for _, e := range report.GetErasures() {
		if e.GetState() == apistate.OrderRunning || e.GetState() == apistate.ErasureWaiting && e.GetDevice() != "" {
			ids = append(ids, e.GetDisk())
		}
	}
	slices.Sort(ids)
	switch {
	case len(ids) == 0:
		return nil
	case !r.GetErase():
		return apierr.New(apierr.Precondition, "the drives of %s may still have data of volumes: set erase, and repeat the call while its reply lists "+
			"disks, or set keep_data", m.GetName())
	}
	return drivesFirstError(slices.Compact(ids))
}

// removeDisks begins the removal of those disks that the cluster still has.
func (t *activeTerm) removeDisks(ctx context.Context, ids []uint64) error {
	ctx = metastore.WithRequest(ctx, "") // each is harmless to repeat
	for _, id := range ids {
		err := t.Topology.Chunkservers.RemoveDisk(ctx, layout.ChunkserverID(id), topology.RemovalOptions{Intact: true})
		if err != nil && !apierr.Is(err, apierr.NotFound) {
			return err
		}
	}
	return nil
}
