package adminapi

import (
	"fmt"
	"strconv"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// ParseRatio parses an overcommit limit. It returns 0 for "none".
func ParseRatio(text string) (float64, error) {
	if text == "none" {
		return 0, nil
	}
	ratio, err := strconv.ParseFloat(text, 64)
	if err != nil || !(ratio >= 0) {
		return 0, fmt.Errorf("%q is not an overcommit limit: expected a ratio such as 1.5, or none", text)
	}
	return ratio, nil
}

// Overcommit formats a pool's provisioned size as a multiple of its usable capacity, with the limit if there is one.
func Overcommit(p *metav1.Pool) string {
	text := "-"
	switch {
	case p.GetUsableUnknown():
		text = Unknown
	case p.GetUsableCapacity() >= capacityMin:
		text = fmt.Sprintf("%.2f", float64(p.GetProvisioned())/float64(p.GetUsableCapacity()))
	}
	if p.GetOvercommitMax() > 0 {
		text += fmt.Sprintf(" (limit %g)", p.GetOvercommitMax())
	}
	return text
}

// PoolCopysets formats the number of a pool's copysets, and of those that differ from its replica count.
func PoolCopysets(p *metav1.Pool) string {
	text := fmt.Sprint(p.GetCopysets())
	if n := p.GetCopysetsBelow(); n > 0 {
		text += fmt.Sprintf(", %d with fewer replicas", n)
	}
	if n := p.GetCopysetsAbove(); n > 0 {
		text += fmt.Sprintf(", %d with more replicas", n)
	}
	return text
}

// OneCopyText says since when data of a pool with two replicas has had one copy. It completes "One copy since:".
func OneCopyText(unixMs int64) string {
	return fmt.Sprintf("%s (%s)", time.UnixMilli(unixMs).UTC().Format(time.RFC3339), format.Age(unixMs))
}
