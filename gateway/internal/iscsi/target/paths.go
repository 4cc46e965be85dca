package target

import (
	"slices"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

// Gateway is one of the cluster's gateways, as a path for hosts.
type Gateway struct {
	ID   uint64
	Port Port
	// Up is true if the gateway is serving, as far as the cluster knows.
	Up bool
}

// groups returns an initiator's paths to a target, one per gateway. One is active/optimized, the other running gateways
// are active/non-optimized, and the rest are unavailable.
//
// An initiator has one path to a volume at a time (its epoch). Each move to another gateway stalls commands for a few
// milliseconds, so hosts must not spread their commands across gateways. All volumes of a host are best served by one
// gateway, which can then also copy between them without a move.
//
// The gateway is chosen by rendezvous hashing of the initiator's name. This spreads hosts across the gateways, all
// gateways make the same choice, and when one fails or returns only its own hosts move. A gateway that redirects the
// target's initiators is chosen only if all gateways do.
func (v *view) groups(t *target, initiator string) []scsi.PortGroup {
	out := make([]scsi.PortGroup, len(v.gateways))
	best := -1
	most := uint64(0)
	bestServes := false
	for i, g := range v.gateways {
		out[i] = scsi.PortGroup{Tag: g.Port.Group, Port: g.Port.RelativeID, State: scsi.Unavailable}
		if !g.Up {
			continue
		}
		out[i].State = scsi.ActiveNonOptimized
		w := iscsiname.Rank(initiator, g.ID)
		serves := !slices.Contains(t.elsewhere, g.ID)
		if best < 0 || serves && !bestServes || serves == bestServes && w > most {
			best = i
			most = w
			bestServes = serves
		}
	}
	if best >= 0 {
		out[best].State = scsi.ActiveOptimized
	}
	return out
}
