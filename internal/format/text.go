package format

import "strings"

// OrDash returns s, or a dash if s is empty.
func OrDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// List joins items with commas. It returns a dash for an empty list.
func List(items []string) string { return OrDash(strings.Join(items, ", ")) }

// YesNo returns "yes" or "no".
func YesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}
