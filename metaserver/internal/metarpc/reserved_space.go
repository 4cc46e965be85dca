package metarpc

import (
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// ReserveVolume implements metav1.AdminServer.
func (a *adminServer) ReserveVolume(ctx context.Context, r *metav1.ReserveVolumeRequest) (*metav1.Volume, error) {
	v, err := termOf(ctx).Catalog.Volumes.Reserve(ctx, r.GetName(), r.GetReserve())
	if err != nil {
		return nil, err
	}
	return a.volumeMessage(ctx, v), nil
}

func reservedReport(r *metav1.ReservedSpaceReport) topology.ReservedReport {
	return topology.ReservedReport{Sum: r.GetSum(), Checked: r.GetChecked(), Missing: r.GetMissing()}
}

// reservedOrder returns the message for an order, or nil at a level without reserved volumes.
func reservedOrder(o topology.ReservedOrder, at level.Level) *metav1.ReservedSpaceOrder {
	if at < level.ReservedSpace {
		return nil
	}
	return &metav1.ReservedSpaceOrder{Sum: o.Sum, Sizes: o.Sizes, Shared: o.Shared, Absent: o.Absent, Check: o.Check}
}
