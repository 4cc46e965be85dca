package adminapi

import (
	"cmp"
	"context"
	"fmt"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// resizeRatioMax is the size of a volume, as a multiple of its pool's usable capacity, above which a resize is probably
// a typing error. A thin volume that is somewhat larger than its pool is common.
const resizeRatioMax = 2

// ResizeWarning returns a warning if growing a volume to size bytes takes it far beyond the size of its pool. A user
// should confirm that, because it cannot be undone. The warning is empty otherwise, also if the pool's size is unknown.
func ResizeWarning(ctx context.Context, admin metav1.AdminClient, volume string, size uint64) (string, error) {
	v, err := admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: volume})
	if err != nil || size <= v.GetSize() {
		return "", err
	}
	r, err := admin.ListPools(ctx, &metav1.ListPoolsRequest{})
	if err != nil {
		return "", err
	}
	for _, p := range r.GetPools() {
		capacity := p.GetUsableCapacity()
		if p.GetName() == cmp.Or(v.GetPool(), "default") && capacity >= capacityMin && size > resizeRatioMax*capacity {
			return fmt.Sprintf("%s is far more than the %s that pool %s can store, and volume %s can never shrink back to %s",
				format.Size(size), format.Size(capacity), p.GetName(), v.GetName(), format.Size(v.GetSize())), nil
		}
	}
	return "", nil
}
