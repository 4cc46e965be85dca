package typed

import (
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
