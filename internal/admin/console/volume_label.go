package console

import (
	"context"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/labels"
)

// volumeSearch returns the filter for the text of the search field. Text with = or ! is a selector, if it is a valid one.
// Other text is looked for in the names and labels, regardless of case.
func volumeSearch(text string) func(*metav1.Volume) bool {
	if selector, err := labels.ParseSelector(text); err == nil && strings.ContainsAny(text, "=!") {
		return func(m *metav1.Volume) bool { return selector.Matches(m.GetLabels()) }
	}
	text = strings.ToLower(text)
	has := func(s string) bool { return strings.Contains(strings.ToLower(s), text) }
	return func(m *metav1.Volume) bool {
		return has(m.GetName()) || slices.ContainsFunc(labels.Pairs(m.GetLabels()), has)
	}
}

func labelsText(all map[string]string) string { return strings.Join(labels.Pairs(all), ", ") }

func setLabel(ctx context.Context, v *visit) (string, error) {
	_, err := v.admin.LabelVolume(ctx, &metav1.LabelVolumeRequest{Name: v.Field("name"), Set: map[string]string{v.Field("key"): v.Field("value")}})
	return v.back("labeled"), err
}

func removeLabel(ctx context.Context, v *visit) (string, error) {
	_, err := v.admin.LabelVolume(ctx, &metav1.LabelVolumeRequest{Name: v.Field("name"), Remove: []string{v.Field("removed")}})
	return v.back("labeled"), err
}
