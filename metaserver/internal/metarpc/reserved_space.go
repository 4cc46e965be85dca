package metarpc

import (
	"context"
	"errors"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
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

// reserveClone reserves the space of a new clone if its request or its pool asks for that. A clone that does not fit is deleted.
func (a *adminServer) reserveClone(ctx context.Context, clone *metav1.Volume, wish *bool) (*metav1.Volume, error) {
	volumes := termOf(ctx).Catalog.Volumes
	if !volumes.ReservesNew(clone.GetPool(), wish) {
		return clone, nil
	}
	ctx = metastore.Bookkeeping(ctx) // the clone was the change of this call
	thin, err := volumes.Find(clone.GetName())
	if err != nil {
		return nil, err
	}
	v, err := volumes.Reserve(ctx, clone.GetName(), true)
	switch {
	case err == nil:
		return a.volumeMessage(ctx, v), nil
	case ctx.Err() != nil: // a retry continues
		return nil, err
	}
	return nil, errors.Join(err, volumes.Discard(ctx, thin))
}

func reservedReport(r *metav1.ReservedSpaceReport) topology.ReservedReport {
	return topology.ReservedReport{Sum: r.GetSum(), Checked: r.GetChecked(), Missing: r.GetMissing()}
}

// reservedOrder returns the message for an order, or nil at a level without reserved volumes.
func reservedOrder(o topology.ReservedOrder, at level.Level) *metav1.ReservedSpaceOrder {
	if at < level.ReservedSpace {
		return nil
	}
	return &metav1.ReservedSpaceOrder{Sum: o.Sum, Sizes: o.Sizes, Shared: o.Shared, Check: o.Check}
}
