package format

import "strings"

// OrDash returns a dash for an empty text.
func OrDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// List joins texts; it returns a dash for an empty list.
func List(items []string) string { return OrDash(strings.Join(items, ", ")) }

// YesNo returns "yes" or "no".
func YesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}
