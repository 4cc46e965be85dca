package console

import (
	"context"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/labels"
)

func labelsText(all map[string]string) string { return strings.Join(labels.Pairs(all), ", ") }

func setLabel(ctx context.Context, v *visit) (string, error) {
	_, err := v.admin.LabelVolume(ctx, &metav1.LabelVolumeRequest{Name: v.Field("name"), Set: map[string]string{v.Field("key"): v.Field("value")}})
	return v.back("labeled"), err
}

func removeLabel(ctx context.Context, v *visit) (string, error) {
	_, err := v.admin.LabelVolume(ctx, &metav1.LabelVolumeRequest{Name: v.Field("name"), Remove: []string{v.Field("removed")}})
	return v.back("labeled"), err
}
