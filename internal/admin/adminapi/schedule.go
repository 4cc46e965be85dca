package adminapi

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/labels"
)

// ScheduleText describes when a schedule runs, as the text after "every".
func ScheduleText(c *metav1.Schedule) string {
	text := format.Seconds(c.GetEverySeconds())
	if c.GetEveryMonths() != 0 {
		text = fmt.Sprint(c.GetEveryMonths(), "mo")
	}
	if c.GetTimeOfDay() != "" {
		text += " at " + c.GetTimeOfDay()
	}
	if c.GetTimeZone() != "" {
		text += " " + c.GetTimeZone()
	}
	return text
}

// SelectorText names the volumes of a default schedule.
func SelectorText(s *metav1.VolumeSelector) string {
	return labels.Describe(s.GetLabels(), s.GetPool())
}

// ParseEvery parses the interval of a schedule. For months it returns both results, counting a month as 30 days.
func ParseEvery(text string) (seconds uint64, months uint32, err error) {
	const day = 24 * 3600
	unit := strings.TrimLeft(text, "0123456789")
	switch n, err := strconv.ParseUint(strings.TrimSuffix(text, unit), 10, 15); {
	case err != nil || n == 0:
	case unit == "w":
		return n * 7 * day, 0, nil
	case unit == "mo":
		return n * 30 * day, uint32(n), nil
	}
	span, err := format.ParseDuration(text)
	if err != nil || span < time.Second {
		return 0, 0, fmt.Errorf("%q: expected a duration with a unit, such as 15m, 1h, 1d, 1w or 1mo", text)
	}
	return uint64(span / time.Second), 0, nil
}
