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
// If there are too many gateways to list them all, each entry also has the gateways that the host uses.
func addHostPaths(x *metav1.Exports, all []inventory.Candidates) {
	var up []uint64
	for _, g := range x.GetGateways() {
		if g.GetUp() {
			up = append(up, g.GetId())
		}
	}
	large := len(x.GetGateways()) > portgroups.Fixed
	for _, c := range all {
		entry := &metav1.HostPaths{Target: c.Target, Initiator: c.Initiator}
		if large {
			entry.Used = c.Used
		}
		for _, id := range c.Gateways {
			if slices.Contains(up, id) {
				entry.Gateways = append(entry.Gateways, id)
			}
		}
		if large || len(entry.GetGateways()) > 0 {
			x.HostPaths = append(x.HostPaths, entry)
		}
	}
}
