package metarpc

import (
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/portgroups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
)

// addHostPaths adds what the gateways of x need to choose optimized paths that the hosts have, and to know whether a host
// can be sent to another path.
//
// The candidates of a host at a gateway of release 0.3.0 or earlier are left out: that gateway would ignore them, and
// contradict the others. Such hosts are directed with avoidAllBut.
//
// If there are too many gateways to list them all, each entry also has the gateways that the host uses.
func addHostPaths(x *metav1.Exports, all []inventory.Candidates) {
	var up []uint64
	for _, g := range x.GetGateways() {
		if g.GetUp() {
			up = append(up, g.GetId())
		}
	}
	large := len(x.GetGateways()) > portgroups.Fixed
	common := up
	for _, c := range all {
		own := intersect(c.Gateways, up)
		entry := &metav1.HostPaths{Target: c.Target, Initiator: c.Initiator}
		if large {
			entry.Used = c.Used
		}
		switch {
		case len(intersect(c.Legacy, up)) == 0:
			entry.Gateways = own
		case len(own) > 1: // a host with one gateway cannot alternate, and must not draw all others there
			common = intersect(common, own)
		}
		if large || len(entry.GetGateways()) > 0 {
			x.HostPaths = append(x.HostPaths, entry)
		}
	}
	avoidAllBut(x.GetGateways(), common)
}

// avoidAllBut marks the running gateways other than some as avoided, which all releases follow. It does nothing if that
// would leave no gateway to prefer.
func avoidAllBut(gateways []*metav1.Gateway, ids []uint64) {
	preferable := func(g *metav1.Gateway) bool { return !g.GetAvoided() && slices.Contains(ids, g.GetId()) }
	if !slices.ContainsFunc(gateways, preferable) {
		return
	}
	for _, g := range gateways {
		if g.GetUp() && !preferable(g) {
			g.Avoided = true
		}
	}
}

// intersect returns the elements of a that are also in b.
func intersect(a, b []uint64) (out []uint64) {
	for _, id := range a {
		if slices.Contains(b, id) {
			out = append(out, id)
		}
	}
	return out
}
