package health

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// listMax bounds the number of items that a message lists.
const listMax = 5

// first returns the first items of a list, at most as many as most.
func first[T any](list []T, most int) []T { return list[:min(len(list), most)] }

// one returns singular if n is 1, else plural.
func one(n int, singular, plural string) string {
	if n == 1 {
		return singular
	}
	return plural
}

// capital capitalizes the first letter of text.
func capital(text string) string { return strings.ToUpper(text[:1]) + text[1:] }

// sentence returns text without a full stop, for a template that adds one.
func sentence(text string) string { return strings.TrimRight(text, ". ") }

// hours formats a duration, rounded up, such as "23h" or "5m".
func hours(d time.Duration) string {
	switch {
	case d > time.Hour:
		return fmt.Sprintf("%dh", (d+time.Hour-1)/time.Hour)
	case d > time.Minute:
		return fmt.Sprintf("%dm", (d+time.Minute-1)/time.Minute)
	}
	return fmt.Sprintf("%ds", (d+time.Second-1)/time.Second)
}

// distinct sorts names in place, and removes duplicates.
func distinct(names []string) []string {
	slices.Sort(names)
	return slices.Compact(names)
}
