package adminapi

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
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

// ParseHosts parses a list with one [NAME=]IQN in each line. It ignores empty lines, and comments that begin with #.
func ParseHosts(text string) ([]*metav1.Host, error) {
	var hosts []*metav1.Host
	lines := strings.Split(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text), "\n")
	for n, line := range lines {
		line, _, _ = strings.Cut(line, "#")
		if strings.TrimSpace(line) == "" {
			continue
		}
		h := ParseHost(line)
		if len(strings.Fields(h.GetInitiator())) != 1 || strings.ContainsAny(h.GetInitiator(), ",;=") {
			return nil, fmt.Errorf("line %d is not one host: write IQN or NAME=IQN", n+1)
		}
		hosts = append(hosts, h)
	}
	if len(hosts) == 0 {
		return nil, errors.New("the list has no host: write IQN or NAME=IQN in each line")
	}
	return hosts, nil
}
