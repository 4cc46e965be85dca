package adminapi

import (
	"fmt"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/format"
)

// ProvisionedRatio returns a pool's provisioned size as a multiple of its usable capacity, or 0 if it has no capacity.
func ProvisionedRatio(u *metav1.UsableSpace) float64 {
	if u.GetCapacity() == 0 {
		return 0
	}
	return float64(u.GetProvisioned()) / float64(u.GetCapacity())
}

// FullIn says when a pool will be full, such as "in 7 h". It returns "" if that is unknown or more than a year away.
func FullIn(u *metav1.UsableSpace) string {
	seconds := u.GetTrend().GetFullInSeconds()
	if seconds == 0 || u.GetFree() == 0 {
		return ""
	}
	return "in " + format.Duration(time.Duration(seconds)*time.Second)
}

// UsableText describes the usable space of a pool in one line.
func UsableText(u *metav1.UsableSpace) string {
	text := fmt.Sprintf("%s free of %s", format.Size(u.GetFree()), format.Size(u.GetCapacity()))
	if u.GetCapacity() > 0 {
		text += fmt.Sprintf(", %.2fx provisioned", ProvisionedRatio(u))
	}
	if when := FullIn(u); when != "" {
		text += ", full " + when
	}
	return text
}
