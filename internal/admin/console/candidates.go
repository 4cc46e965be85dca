package console

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

// candidate is a host that a form offers, so that nobody has to type its initiator name.
type candidate struct {
	Initiator string
	// Name is the readable name that the host has, or a proposal, or empty.
	Name string
	// Addresses are those of its recent attempts and its sessions.
	Addresses []string
	// TriedUnixMs is the time of its last attempt, or 0.
	TriedUnixMs int64
	// Listed is set if an access list has the host.
	Listed bool
	Picked bool
}

// Recent reports whether the host is new to the cluster, or has tried to log in.
func (c *candidate) Recent() bool { return c.TriedUnixMs != 0 || !c.Listed }

// NameField returns the form field for the host's readable name.
func (c *candidate) NameField() string { return "name-of-" + c.Initiator }

// candidates returns the hosts that have recently tried to log in, are logged in, or are in an access list. They are
// sorted by readable name, and those without one come last.
func candidates(r *metav1.ListSessionsReply, targets []*metav1.Target) []*candidate {
	all := map[string]*candidate{}
	named := func(initiator string) *candidate {
		all[initiator] = cmp.Or(all[initiator], &candidate{Initiator: initiator})
		return all[initiator]
	}
	for _, l := range r.GetRefusedLogins() {
		c := named(l.GetInitiator())
		c.TriedUnixMs = max(c.TriedUnixMs, l.GetLastUnixMs())
		addOnce(&c.Addresses, l.GetAddress())
	}
	for _, h := range hostsOf(r) {
		c := named(h.Name)
		for _, a := range h.Addresses {
			addOnce(&c.Addresses, a)
		}
	}
	for _, t := range targets {
		for _, i := range t.GetInitiators() {
			c := named(i.GetName())
			c.Listed = true
			c.Name = cmp.Or(c.Name, i.GetHost())
		}
	}
	out := slices.DeleteFunc(slices.Collect(maps.Values(all)), func(c *candidate) bool {
		return c.Initiator == "" || c.Initiator == "*" || strings.HasPrefix(c.Initiator, iscsiname.VolumePrefix)
	})
	proposeNames(out)
	slices.SortFunc(out, func(a, b *candidate) int {
		return cmp.Or(strings.Compare(cmp.Or(a.Name, "~"), cmp.Or(b.Name, "~")), strings.Compare(a.Initiator, b.Initiator))
	})
	return out
}

// proposeNames names each candidate after the host name in its initiator name, unless another one would have the same.
func proposeNames(all []*candidate) {
	users := map[string]int{}
	for _, c := range all {
		users[cmp.Or(c.Name, hostNameIn(c.Initiator))]++
	}
	for _, c := range all {
		if name := hostNameIn(c.Initiator); c.Name == "" && users[name] == 1 {
			c.Name = name
		}
	}
}

var (
	// ownPart matches the first label after the naming authority, without the number that ESXi 6 appends.
	ownPart = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^iqn\.[^:]+:([a-z][a-z0-9_-]{0,62}?)(?:-[0-9a-f]{8})?(?:[.:]|$)`)
	})
	// noHostName matches the random names that Linux distributions generate, and that of a host without a name.
	noHostName = regexp.MustCompile(`^([0-9a-f]{8,}|localhost)$`)
)

// hostNameIn returns the host name that ESXi, Windows and many administrators put into an initiator name, or "".
func hostNameIn(initiator string) string {
	m := ownPart().FindStringSubmatch(initiator)
	if m == nil || noHostName.MatchString(m[1]) {
		return ""
	}
	return m[1]
}
