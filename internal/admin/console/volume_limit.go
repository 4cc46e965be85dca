package console

import (
	"cmp"
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
)

// limitForm returns the values for the form of a volume's limit. A rate without a limit is empty.
func limitForm(l *metav1.VolumeLimit) adminapi.LimitFields {
	f := adminapi.NewLimitFields(l)
	if l.GetIops() == 0 {
		f.IOPS = ""
	}
	if l.GetBytesPerSecond() == 0 {
		f.Bandwidth = ""
	}
	return f
}

func limitVersion(l *metav1.VolumeLimit) version {
	f := limitForm(l)
	return newVersion("iops", f.IOPS, "bandwidth", f.Bandwidth, "burst", f.Burst, "weight", f.Weight)
}

func (v *visit) limitFields() adminapi.LimitFields {
	return adminapi.LimitFields{IOPS: v.Field("iops"), Bandwidth: v.Field("bandwidth"), Burst: v.Field("burst"), Weight: v.Field("weight")}
}

// setLimit sets all values of a volume's limit. An empty field has its default.
func setLimit(ctx context.Context, v *visit) (string, error) {
	m, err := v.volume(ctx)
	if err != nil {
		return "", err
	}
	if err := v.checkVersion("the limit", limitVersion(m.GetLimit())); err != nil {
		return "", err
	}
	f := v.limitFields()
	unset := adminapi.NewLimitFields(nil)
	q, err := adminapi.LimitFields{
		IOPS: cmp.Or(f.IOPS, unset.IOPS), Bandwidth: cmp.Or(f.Bandwidth, unset.Bandwidth), Burst: cmp.Or(f.Burst, unset.Burst), Weight: cmp.Or(f.Weight, unset.Weight),
	}.Request(v.Field("name"))
	if err == nil {
		_, err = v.admin.LimitVolume(ctx, q)
	}
	return v.back("limit"), err
}
