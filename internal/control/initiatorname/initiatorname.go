// Package initiatorname finds the mistakes that copying causes in the iSCSI name of a host. The metaserver refuses such a name in a
// new access entry. Its clients check too, to name the line of a file. Stored names are never checked.
package initiatorname

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

// laterIQN matches a name in which another one begins.
var laterIQN = regexp.MustCompile(`(?i).iqn\.\d{4}-\d\d\.`)

// Check refuses a name that copying or a spreadsheet has changed. A host can still have such a name.
func Check(name string) error {
	if utf8.RuneCountInString(name) > 2*iscsiname.Max { // too long to quote
		return fmt.Errorf("%.40q... is not an iSCSI name, which has at most %d bytes", name, iscsiname.Max)
	}
	for _, r := range name {
		switch {
		case r == ' ':
			return fmt.Errorf("%q has a space: remove it", name)
		case isInvisible(r):
			return CheckVisible(name)
		case r != '-' && unicode.Is(unicode.Dash, r):
			return fmt.Errorf("%q has a dash (%U) in place of a hyphen: retype it", name, r)
		case r == unicode.ReplacementChar || unicode.Is(unicode.Quotation_Mark, r) || strings.ContainsRune(",;{}<>|", r):
			return fmt.Errorf("%q has the character %q: copy only the name from the host", name, r)
		}
	}
	_, valid := iscsiname.Fold(name)
	switch {
	case strings.Contains(name, "...") || strings.Contains(name, "…") || strings.HasSuffix(name, ":"):
		return fmt.Errorf("%q is cut off: copy the whole name from the host", name)
	case laterIQN.MatchString(name):
		return fmt.Errorf("%q is two names joined together: give each host a line or a flag of its own", name)
	case !valid:
		return fmt.Errorf("%q is not an iSCSI name: expected a name like iqn.1998-01.com.vmware:esx01, of at most %d bytes", name, iscsiname.Max)
	}
	return nil
}

// CheckVisible refuses a name that looks like another one. It is the part of Check that applies to every new access entry.
func CheckVisible(name string) error {
	for _, r := range name {
		if isInvisible(r) {
			return fmt.Errorf("%q has an invisible character (%U): retype it", name, r)
		}
	}
	return nil
}

func isInvisible(r rune) bool {
	return !unicode.IsPrint(r) || unicode.In(r, unicode.Variation_Selector, unicode.Other_Default_Ignorable_Code_Point)
}
