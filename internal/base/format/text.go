package format

import (
	"fmt"
	"strings"
	"unicode/utf8"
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

// Enumerate is like Few, but joins a list that is within the limit as AndList does.
func Enumerate(items []string, limit int) string {
	if len(items) <= limit {
		return AndList(items)
	}
	return Few(items, limit)
}

// AndList joins items as in "a, b and c".
func AndList(items []string) string {
	if len(items) < 2 {
		return strings.Join(items, "")
	}
	last := len(items) - 1
	return strings.Join(items[:last], ", ") + " and " + items[last]
}

// Counted returns a number with a noun that has a regular plural: "1 disk" or "3 disks".
func Counted[N int | uint32 | uint64](n N, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}

// Capital capitalizes the first letter of s.
func Capital(s string) string {
	_, n := utf8.DecodeRuneInString(s)
	return strings.ToUpper(s[:n]) + s[n:]
}

// YesNo returns "yes" or "no".
func YesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}
