package console

import (
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/diskid"
	"github.com/ashlar-storage/ashlar/internal/control/labels"
)

// identifierMin is the length from which a search also looks at the identifiers of volumes. Shorter words, such as db, are
// part of many.
const identifierMin = 8

// volumeSearch returns the filter for the text of the search field. Text with = or ! is a selector, if it is a valid one.
func volumeSearch(text string) func(*metav1.Volume) bool {
	if selector, err := labels.ParseSelector(text); err == nil && strings.ContainsAny(text, "=!") {
		return func(m *metav1.Volume) bool { return selector.Matches(m.GetLabels()) }
	}
	text = strings.ToLower(text)
	has := func(s string) bool { return strings.Contains(strings.ToLower(s), text) }
	return func(m *metav1.Volume) bool {
		return has(m.GetName()) || slices.ContainsFunc(labels.Pairs(m.GetLabels()), has) || identifies(text, m)
	}
}

// identifies reports whether a text in lower case is part of a name that hosts have for a volume, or contains its NAA, as
// the path of a device does.
func identifies(text string, m *metav1.Volume) bool {
	if len(text) < identifierMin || len(m.GetNaa()) == 0 {
		return false
	}
	names := diskid.Of(m)
	return strings.Contains(text, strings.ToLower(names.Windows)) ||
		strings.Contains(strings.ToLower(names.WWID+" "+names.ESXi), text)
}
