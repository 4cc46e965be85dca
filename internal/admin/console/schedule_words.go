package console

import (
	"fmt"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// intervalUnit is a unit of a schedule's interval.
type intervalUnit struct {
	// Suffix is the unit in the syntax of adminapi.ParseEvery.
	Suffix, Name string
	// seconds is 0 for months.
	seconds uint64
	// Daily means that the schedule may have a time of day.
	Daily bool
}

// intervalUnits are sorted by length.
var intervalUnits = []intervalUnit{
	{"s", "second", 1, false},
	{"m", "minute", 60, false},
	{"h", "hour", 3600, false},
	{"d", "day", 24 * 3600, true},
	{"w", "week", 7 * 24 * 3600, true},
	{"mo", "month", 0, true},
}

// intervalOf returns the interval of a schedule in the largest unit that divides it.
func intervalOf(c *metav1.Schedule) (uint64, intervalUnit) {
	for _, u := range slices.Backward(intervalUnits) {
		if u.seconds == 0 && c.GetEveryMonths() != 0 {
			return uint64(c.GetEveryMonths()), u
		}
		if u.seconds != 0 && c.GetEverySeconds()%u.seconds == 0 {
			return c.GetEverySeconds() / u.seconds, u
		}
	}
	return 0, intervalUnits[0] // not reached: a second divides all
}

// intervalText says when a schedule runs, such as "every 2 days at 03:30 UTC".
func intervalText(c *metav1.Schedule) string {
	n, unit := intervalOf(c)
	out := fmt.Sprintf("every %d %ss", n, unit.Name)
	if n == 1 {
		out = "every " + unit.Name
	}
	if c.GetTimeOfDay() != "" {
		out += " at " + c.GetTimeOfDay()
	}
	if c.GetTimeZone() != "" {
		out += " " + c.GetTimeZone()
	}
	return out
}

// retentionUnits are the kinds of retention rules, with their suffixes in Schedule.keep.
var retentionUnits = []struct{ suffix, name string }{{"", "latest"}, {"h", "hourly"}, {"d", "daily"}, {"w", "weekly"}, {"mo", "monthly"}}

// retentionCounts returns the numbers in rules such as "10,24h", by suffix.
func retentionCounts(rules string) map[string]string {
	out := map[string]string{}
	for rule := range strings.SplitSeq(rules, ",") {
		suffix := strings.TrimLeft(rule, "0123456789")
		out[suffix] = strings.TrimSuffix(rule, suffix)
	}
	return out
}

// retentionText puts rules into words, such as "the 10 latest, 24 hourly and 7 daily".
func retentionText(rules string) string {
	counts := retentionCounts(rules)
	var parts []string
	for _, u := range retentionUnits {
		switch n := counts[u.suffix]; {
		case n == "":
		case u.suffix == "":
			parts = append(parts, "the "+n+" latest")
		default:
			parts = append(parts, n+" "+u.name)
		}
	}
	return format.AndList(parts)
}
