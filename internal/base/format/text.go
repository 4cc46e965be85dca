package format

import (
	"fmt"
	"strings"
)

// OrDash returns s, or a dash if s is empty.
func OrDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// List joins items with commas. It returns a dash for an empty list.
func List(items []string) string { return OrDash(strings.Join(items, ", ")) }

// Few joins up to limit items with commas, and counts the rest: "a, b and 3 more".
func Few(items []string, limit int) string {
	if len(items) <= limit {
		return strings.Join(items, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(items[:limit], ", "), len(items)-limit)
}

// Enumerate is like Few, but joins a list that is within the limit as in "a, b and c".
func Enumerate(items []string, limit int) string {
	if n := len(items); n > 1 && n <= limit {
		return strings.Join(items[:n-1], ", ") + " and " + items[n-1]
	}
	return Few(items, limit)
}

// YesNo returns "yes" or "no".
func YesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}
