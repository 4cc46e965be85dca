package adminapi

import (
	"cmp"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/initiatorname"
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

// CheckInitiator refuses an iSCSI name with a mistake that copying or a spreadsheet has caused. It accepts readable names, and
// any name that t already has. t may be nil.
func CheckInitiator(name string, t *metav1.Target) error {
	if !initiatorCell().MatchString(name) || FindHost(t, name) != nil {
		return nil
	}
	return initiatorname.Check(name)
}
