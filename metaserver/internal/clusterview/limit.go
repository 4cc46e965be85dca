package clusterview

import (
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/qos"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Limit converts a volume's I/O limit to its API message, which is nil for the zero Limit.
func Limit(l qos.Limit) *metav1.VolumeLimit {
	if l == (qos.Limit{}) {
		return nil
	}
	l = l.WithDefaults()
	return &metav1.VolumeLimit{Iops: l.IOPS, BytesPerSecond: l.BytesPerSecond, BurstMs: l.BurstMs, Weight: l.Weight}
}

// LimitReport decodes a gateway's use of limits.
func LimitReport(r *metav1.ShareLimitsRequest) qos.Report {
	ms := func(n uint32) time.Duration { return time.Duration(n) * time.Millisecond }
	bucket := func(b *metav1.BucketUsage) *qos.BucketUsage {
		if b == nil {
			return nil
		}
		return &qos.BucketUsage{Share: b.GetShare(), Used: b.GetUsed(), Waiting: b.GetWaiting(), Returned: b.GetReturned(), Limited: ms(b.GetLimitedMs())}
	}
	out := qos.Report{Gateway: r.GetGateway(), Span: ms(r.GetSpanMs()), Volumes: make([]qos.Usage, len(r.GetVolumes()))}
	for i, u := range r.GetVolumes() {
		out.Volumes[i] = qos.Usage{
			Volume: layout.VolumeID(u.GetVolume()), Commands: bucket(u.GetCommands()), Bytes: bucket(u.GetBytes()), Limited: ms(u.GetLimitedMs()),
		}
	}
	return out
}

// LimitShares converts a gateway's shares to their API message.
func LimitShares(shares []qos.Share) *metav1.ShareLimitsReply {
	bucket := func(b *qos.BucketShare) *metav1.BucketShare {
		if b == nil {
			return nil
		}
		return &metav1.BucketShare{Share: b.Share, Saved: b.Saved}
	}
	out := &metav1.ShareLimitsReply{Shares: make([]*metav1.LimitShare, len(shares))}
	for i, s := range shares {
		out.Shares[i] = &metav1.LimitShare{Volume: uint64(s.Volume), Commands: bucket(s.Commands), Bytes: bucket(s.Bytes)}
	}
	return out
}
