package console

import (
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// spacePage shows what uses the disks of each pool. It does not refresh itself, because the call may count blocks.
func spacePage(ctx context.Context, v *visit) (data, error) {
	r, err := v.admin.ClusterSpace(ctx, &metav1.ClusterSpaceRequest{})
	return data{"Pools": r.GetPools()}, err
}
