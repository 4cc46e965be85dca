// Package labels validates the labels of volumes and matches them against selectors. It does no I/O.
package labels

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Limits on the labels of one volume.
const (
	// countMax is the maximum number of labels.
	countMax = 32
	// keyMax and valueMax bound one label, and totalMax all keys and values together, in bytes.
	keyMax   = 128
	valueMax = 256
	totalMax = 4096
	// termsMax is the maximum number of terms in a selector.
	termsMax = 32
)

// The label DefaultSchedule=Off exempts a volume from default schedules.
const (
	DefaultSchedule = "ashlar.dev/default-schedule"
	Off             = "off"
)

// OfPlatform reports whether a key belongs to the driver of a platform, as csi.ashlar.dev/owner does.
func OfPlatform(key string) bool { return strings.Contains(key, ".ashlar.dev/") }

var keyForm = regexp.MustCompile(`^[A-Za-z0-9._/\-]+$`)

// CheckKey returns an error if key is not a valid key.
func CheckKey(key string) error {
	if len(key) > keyMax || !keyForm.MatchString(key) {
		return fmt.Errorf("%.140q is not a valid label key: use 1 to %d letters, digits, '.', '_', '-' and '/'", key, keyMax)
	}
	return nil
}

// Check returns an error if a volume cannot have these labels.
func Check(all map[string]string) error {
	if len(all) > countMax {
		return fmt.Errorf("a volume can have at most %d labels, not %d: remove some", countMax, len(all))
	}
	total := 0
	for _, key := range slices.Sorted(maps.Keys(all)) {
		value := all[key]
		switch err := CheckKey(key); {
		case err != nil:
			return err
		case len(value) > valueMax:
			return fmt.Errorf("the value of label %s must be at most %d bytes long, not %d", key, valueMax, len(value))
		case !utf8.ValidString(value) || strings.ContainsFunc(value, func(r rune) bool { return !unicode.IsPrint(r) }):
			return fmt.Errorf("the value of label %s must be printable text, not %q", key, value)
		}
		total += len(key) + len(value)
	}
	if total > totalMax {
		return fmt.Errorf("the labels of a volume must total at most %d bytes, not %d: remove or shorten some", totalMax, total)
	}
	return nil
}

// Change returns a copy of old with the labels in set, and without the keys in remove. It is nil if no label is left.
func Change(old, set map[string]string, remove []string) (map[string]string, error) {
	next := map[string]string{}
	maps.Copy(next, old)
	maps.Copy(next, set)
	for _, key := range remove {
		if err := CheckKey(key); err != nil {
			return nil, err
		}
		if _, both := set[key]; both {
			return nil, fmt.Errorf("label %s is both set and removed: do one or the other", key)
		}
		delete(next, key)
	}
	if len(next) == 0 {
		next = nil
	}
	return next, Check(next)
}

// Selector selects volumes by their labels. The zero value selects all.
type Selector struct{ terms []term }

// term requires a key, with the given value if valued is set. negated inverts it.
type term struct {
	key, value      string
	valued, negated bool
}

// ParseSelector parses comma-separated terms of the forms KEY=VALUE, KEY!=VALUE, KEY and !KEY. As in Kubernetes, == is
// the same as =, and KEY!=VALUE also selects volumes without the key.
func ParseSelector(text string) (Selector, error) {
	var s Selector
	if text == "" {
		return s, nil
	}
	for part := range strings.SplitSeq(text, ",") {
		var t term
		t.key, t.value, t.valued = strings.Cut(strings.TrimSpace(part), "=")
		if !t.valued {
			t.key, t.negated = strings.CutPrefix(t.key, "!")
		} else {
			t.key, t.negated = strings.CutSuffix(t.key, "!")
			if !t.negated {
				t.value = strings.TrimPrefix(t.value, "=")
			}
		}
		t.key, t.value = strings.TrimSpace(t.key), strings.TrimSpace(t.value)
		if CheckKey(t.key) != nil {
			return Selector{}, fmt.Errorf("%.140q is not a term of a selector: use KEY=VALUE, KEY!=VALUE, KEY or !KEY, separated by commas", part)
		}
		s.terms = append(s.terms, t)
		if len(s.terms) > termsMax {
			return Selector{}, fmt.Errorf("a selector can have at most %d terms", termsMax)
		}
	}
	return s, nil
}

// texts returns the terms, sorted and without duplicates.
func (s Selector) texts() (out []string) {
	for _, t := range s.terms {
		switch {
		case t.valued && t.negated:
			out = append(out, t.key+"!="+t.value)
		case t.valued && strings.HasPrefix(t.value, "="):
			out = append(out, t.key+"=="+t.value)
		case t.valued:
			out = append(out, t.key+"="+t.value)
		case t.negated:
			out = append(out, "!"+t.key)
		default:
			out = append(out, t.key)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// String returns the canonical form of s, which does not depend on the order or the spelling of its terms.
func (s Selector) String() string { return strings.Join(s.texts(), ",") }

// Len returns the number of different terms.
func (s Selector) Len() int { return len(s.texts()) }

// Describe names the volumes that match a selector and are in a pool. Both may be empty. The selector is in quotes if it
// could be taken for the other words.
func Describe(selector, pool string) string {
	if selector == "all" || selector == "pool" || strings.Contains(selector, " in pool") {
		selector = strconv.Quote(selector)
	}
	switch {
	case selector != "" && pool != "":
		return selector + " in pool " + pool
	case selector != "":
		return selector
	case pool != "":
		return "pool " + pool
	}
	return "all volumes"
}

// Matches reports whether labels meet all terms.
func (s Selector) Matches(all map[string]string) bool {
	for _, t := range s.terms {
		value, ok := all[t.key]
		if met := ok && (!t.valued || value == t.value); met == t.negated {
			return false
		}
	}
	return true
}

// Pairs returns labels as KEY=VALUE, sorted by key.
func Pairs(all map[string]string) (out []string) {
	for _, key := range slices.Sorted(maps.Keys(all)) {
		out = append(out, key+"="+all[key])
	}
	return out
}
