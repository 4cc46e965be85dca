package metarpc

import (
	"context"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/qos"
)

func (a *adminServer) LimitVolume(ctx context.Context, r *metav1.LimitVolumeRequest) (*metav1.Volume, error) {
	change := qos.Change{IOPS: r.Iops, BytesPerSecond: r.BytesPerSecond, BurstMs: r.BurstMs, Weight: r.Weight}
	return a.changeVolume(ctx, r.GetName(), func(cat *catalog.Catalog) (*catalog.VolumeRecord, error) {
		return cat.Volumes.ChangeLimit(ctx, r.GetName(), func(l qos.Limit) (qos.Limit, error) { return l.With(change) })
	})
}

func (n *nodeServer) ShareLimits(ctx context.Context, r *metav1.ShareLimitsRequest) (*metav1.ShareLimitsReply, error) {
	t := termOf(ctx)
	if t.Topology.Gateways.Name(r.GetGateway()) == "" {
		return nil, apierr.New(apierr.NotFound, "gateway %d is not registered: register first", r.GetGateway())
	}
	return clusterview.LimitShares(t.shares.Report(time.Now(), clusterview.LimitReport(r), t.Catalog.Volumes.Limit)), nil
}
