package format

import "fmt"

// Count formats a rate in operations per second.
func Count(n float64) string {
	switch {
	case n >= 10_000:
		return fmt.Sprintf("%.1fk", n/1000)
	case n > 0 && n < 1:
		return fmt.Sprintf("%.1f", n)
	}
	return fmt.Sprintf("%.0f", n)
}

// Megabytes formats bytes per second as MB/s (10^6), without the unit.
func Megabytes(n float64) string {
	if n == 0 || n >= 100e6 {
		return fmt.Sprintf("%.0f", n/1e6)
	}
	return fmt.Sprintf("%.1f", n/1e6)
}

// Latency formats a latency given in microseconds. 0 means that there were no operations.
func Latency(us float64) string {
	switch {
	case us == 0:
		return "-"
	case us < 1e3:
		return fmt.Sprintf("%.0f µs", us)
	case us < 1e4:
		return fmt.Sprintf("%.1f ms", us/1e3)
	case us < 1e6:
		return fmt.Sprintf("%.0f ms", us/1e3)
	}
	return fmt.Sprintf("%.1f s", us/1e6)
}
