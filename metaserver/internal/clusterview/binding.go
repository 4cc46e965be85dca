package clusterview

import (
	"cmp"
	"net"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

// Bindings returns the bindings of a volume, sorted by host. The entries of its target count only while that maps it.
func (p *View) Bindings(v *catalog.VolumeRecord) []*metav1.Binding {
	if len(p.Catalog.Mapped[v.ID]) == 0 {
		return nil
	}
	all := p.Catalog.Targets
	i, found := slices.BinarySearchFunc(all, v.BindingTarget(), func(t *catalog.TargetRecord, iqn string) int { return strings.Compare(t.IQN, iqn) })
	if !found || !slices.ContainsFunc(all[i].LUNs, func(l catalog.LUN) bool { return l.Volume == v.ID }) {
		return nil
	}
	t := all[i]
	out := Bindings(t.IQN, len(t.Grants), t.Grants...)
	suspended := map[string]bool{}
	for _, g := range t.SuspendedGrants() {
		suspended[g.Name] = true
	}
	for _, b := range out {
		b.Suspended = suspended[b.GetInitiator()]
	}
	return out
}

// Bindings converts entries of a volume's target to API messages, sorted by host. total is the length of the access list.
func Bindings(target string, total int, entries ...catalog.SealedGrant) (out []*metav1.Binding) {
	for _, g := range entries {
		b := g.Binding
		out = append(out, &metav1.Binding{
			Host: g.Host(), Number: b.Number, Target: target, Initiator: g.Name, Shared: b.Shared || b.Number == 0 && total > 1,
			Note: b.Note, CreatedUnixMs: b.CreatedUnixMs,
		})
	}
	slices.SortFunc(out, func(a, b *metav1.Binding) int { return strings.Compare(a.GetHost(), b.GetHost()) })
	return out
}

// BindingPortals returns the portals of all announced gateways for an initiator of a target. Those of the gateway that the
// initiator sees as active/optimized come first, followed by its successors in the order in which they would take over.
func BindingPortals(gateways []topology.Gateway, t *catalog.TargetRecord, initiator string) (out []*metav1.BindingPortal) {
	const (
		serves = iota
		elsewhere
		down
	)
	class := func(g topology.Gateway) int {
		switch {
		case !g.MayServe || g.CutOff || g.NoLink:
			return down
		case g.Avoided || redirects(t, g):
			return elsewhere
		}
		return serves
	}
	for _, g := range slices.SortedFunc(slices.Values(gateways), func(a, b topology.Gateway) int {
		return cmp.Or(cmp.Compare(class(a), class(b)), cmp.Compare(iscsiname.Rank(initiator, b.ID), iscsiname.Rank(initiator, a.ID)))
	}) {
		for _, address := range g.Portals {
			address = reachable(address, g.From)
			linked := !slices.ContainsFunc(g.DownPortals, func(d topology.DownPortal) bool { return d.Address == address })
			out = append(out, &metav1.BindingPortal{Gateway: g.Name, Address: address, Up: class(g) != down && linked})
		}
	}
	return out
}

// reachable replaces the host of a wildcard portal by the address from which its gateway calls, unless that is of no use
// to other machines.
func reachable(portal, from string) string {
	host, port, err := net.SplitHostPort(portal)
	wildcard := err == nil && (host == "" || net.ParseIP(host).IsUnspecified())
	ip := net.ParseIP(from)
	if !wildcard || ip == nil || ip.IsLoopback() {
		return portal
	}
	return net.JoinHostPort(from, port)
}

// redirects reports whether a gateway sends the initiators of a target to another one.
func redirects(t *catalog.TargetRecord, g topology.Gateway) bool {
	to := ""
	for _, r := range t.Redirects { // the one for all gateways sorts first
		if r.Gateway == "" || r.Gateway == g.Name {
			to = r.Address
		}
	}
	return to != "" && !slices.Contains(g.Portals, to)
}

// UnannouncedAt returns the name of an unannounced gateway with a portal. It returns "" if there is none, or if an announced
// gateway has that portal too.
func UnannouncedAt(gateways []topology.Gateway, portal string) (name string) {
	for _, g := range gateways {
		if slices.Contains(g.Portals, portal) {
			return ""
		}
		if name == "" && slices.Contains(g.UnannouncedPortals, portal) {
			name = g.Name
		}
	}
	return name
}
