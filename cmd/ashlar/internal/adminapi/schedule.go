package adminapi

import (
	"fmt"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/format"
)

// ScheduleText describes when a schedule runs, as the text after "every".
func ScheduleText(c *metav1.Schedule) string {
	text := format.Seconds(c.GetEverySeconds())
	if c.GetEveryMonths() != 0 {
		text = fmt.Sprint(c.GetEveryMonths(), "mo")
	}
	if c.GetTimeOfDay() != "" {
		text += " at " + c.GetTimeOfDay() + " " + c.GetTimeZone()
	}
	return text
}
