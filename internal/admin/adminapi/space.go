package adminapi

import (
	"fmt"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// Unknown stands for a value that has not been reported.
const Unknown = "unknown"

// capacityMin is the least usable capacity that counts as any. A disk that other files have filled reports 1 byte.
const capacityMin = 1 << 20

// SizeText formats a size that may be unknown.
func SizeText(bytes uint64, unknown bool) string {
	if unknown {
		return Unknown
	}
	return format.Size(bytes)
}

// UsageText formats the usage of disks, such as "1GiB of 4GiB in use".
func UsageText(used, capacity uint64, unknown bool) string {
	if unknown {
		return "usage " + Unknown
	}
	return fmt.Sprintf("%s of %s in use", format.Size(used), format.Size(capacity))
}

// ProvisionedRatio returns a pool's provisioned size as a multiple of its usable capacity, or 0 if it has no capacity.
func ProvisionedRatio(u *metav1.UsableSpace) float64 {
	if u.GetCapacity() < capacityMin {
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
	switch {
	case u.GetUnknown():
		return Unknown
	case u.GetCapacity() < capacityMin:
		return "none"
	}
	text := fmt.Sprintf("%s free of %s, %.2fx provisioned", format.Size(u.GetFree()), format.Size(u.GetCapacity()), ProvisionedRatio(u))
	if when := FullIn(u); when != "" {
		text += ", full " + when
	}
	return text
}

// HealingText says in one line how much a pool may hold and still heal. trend may be nil.
func HealingText(h *metav1.Healing, replicas uint32, trend *metav1.SpaceTrend) string {
	switch {
	case h == nil:
		return Unknown
	case replicas < 2:
		return "none, with one replica"
	case !h.GetPossible():
		return "none, because the pool has no spare zone"
	}
	text := fmt.Sprintf("up to %s after the loss of a machine, %s in use", format.Size(h.GetLimit()), format.Size(h.GetInUse()))
	if seconds := trend.GetHealingLimitInSeconds(); seconds > 0 {
		text += ", reached in " + format.Duration(time.Duration(seconds)*time.Second)
	}
	return text
}
