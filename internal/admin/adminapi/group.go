package adminapi

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

// TargetName returns the short name of a target, or else its iSCSI name.
func TargetName(t *metav1.Target) string { return cmp.Or(t.GetName(), t.GetIqn()) }

// HostName returns the readable name of an access entry, or else its iSCSI name.
func HostName(i *metav1.Initiator) string { return cmp.Or(i.GetHost(), i.GetName()) }

// FindHost returns the access entry with an iSCSI name or a readable name, or nil.
func FindHost(t *metav1.Target, host string) *metav1.Initiator {
	for _, i := range t.GetInitiators() {
		if strings.EqualFold(i.GetName(), host) || strings.EqualFold(HostName(i), host) {
			return i
		}
	}
	return nil
}

// ParseHost parses [NAME=]IQN. The metaserver checks the names.
func ParseHost(text string) *metav1.Host {
	name, initiator, named := strings.Cut(text, "=")
	if !named {
		return &metav1.Host{Initiator: strings.TrimSpace(text)}
	}
	name = strings.TrimSpace(name)
	if name == "InitiatorName" { // copied from /etc/iscsi/initiatorname.iscsi
		name = ""
	}
	return &metav1.Host{Name: name, Initiator: strings.TrimSpace(initiator)}
}

// laterIQN matches a name in which another one begins.
var laterIQN = regexp.MustCompile(`(?i).iqn\.\d{4}-\d\d\.`)

// CheckInitiator refuses an iSCSI name with a mistake that copying or a spreadsheet has caused. It accepts readable names, and
// any name that t already has. t may be nil.
func CheckInitiator(name string, t *metav1.Target) error {
	if !initiatorCell().MatchString(name) || FindHost(t, name) != nil {
		return nil
	}
	if utf8.RuneCountInString(name) > 2*iscsiname.Max { // too long to quote
		return fmt.Errorf("%.40q... is not an iSCSI name, which has at most %d bytes", name, iscsiname.Max)
	}
	for _, r := range name {
		switch {
		case r == ' ':
			return fmt.Errorf("%q has a space: remove it", name)
		case !unicode.IsPrint(r) || unicode.In(r, unicode.Variation_Selector, unicode.Other_Default_Ignorable_Code_Point):
			return fmt.Errorf("%q has an invisible character (%U): retype it", name, r)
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
