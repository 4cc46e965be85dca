package format

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// ParseDuration parses what time.ParseDuration accepts, or a whole number of days such as 7d.
func ParseDuration(text string) (time.Duration, error) {
	days, ok := strings.CutSuffix(text, "d")
	if !ok {
		return time.ParseDuration(text)
	}
	n, err := strconv.ParseUint(days, 10, 15)
	return time.Duration(n) * 24 * time.Hour, err
}

// Duration formats d, rounded to seconds, minutes, hours or days.
func Duration(d time.Duration) string {
	switch {
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s", d.Round(time.Second)/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min", d.Round(time.Minute)/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%d h", d.Round(time.Hour)/time.Hour)
	}
	return fmt.Sprintf("%d days", d.Round(24*time.Hour)/(24*time.Hour))
}

// TimeLeft formats an estimate in seconds, which may be huge, like Duration.
func TimeLeft(seconds uint64) string { return Duration(time.Duration(min(seconds, 1e9)) * time.Second) }

// Seconds formats a number of seconds in the largest unit that divides it evenly.
func Seconds(seconds uint64) string {
	for _, u := range []struct {
		name    string
		seconds uint64
	}{{"d", 24 * 3600}, {"h", 3600}, {"m", 60}} {
		if seconds%u.seconds == 0 {
			return fmt.Sprint(seconds/u.seconds, u.name)
		}
	}
	return fmt.Sprint(seconds, "s")
}

// Age formats the time elapsed since unixMs, a time in Unix milliseconds.
func Age(unixMs int64) string {
	if unixMs == 0 {
		return "never"
	}
	d := time.Since(time.UnixMilli(unixMs))
	switch {
	case d < -time.Minute:
		return "in the future"
	case d < 0:
		return "now"
	case d < time.Minute:
		return fmt.Sprintf("%ds ago", int(d/time.Second))
	case d < time.Hour:
		return fmt.Sprintf("%dm ago", int(d/time.Minute))
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh ago", int(d/time.Hour))
	}
	return fmt.Sprintf("%dd ago", int(d/(24*time.Hour)))
}
