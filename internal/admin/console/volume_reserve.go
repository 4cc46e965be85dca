package console

import (
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// reserveWish returns the form's field reserve, or nil if the pool decides.
func (v *visit) reserveWish() *bool {
	if v.Field("reserve") == "" {
		return nil
	}
	return new(v.Field("reserve") == "true")
}

// reserveVolume reserves the space of a volume, or makes it thin.
func reserveVolume(ctx context.Context, v *visit) (string, error) {
	m, err := v.admin.ReserveVolume(ctx, &metav1.ReserveVolumeRequest{Name: v.Field("name"), Reserve: v.Field("reserve") == "true"})
	if m.GetReserved() {
		return v.back("reserved"), err
	}
	return v.back("thin"), err
}
