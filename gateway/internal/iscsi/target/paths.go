package target

import (
	"cmp"
	"slices"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi"
	"github.com/ashlar-storage/ashlar/internal/control/portgroups"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

// Gateway is one of the cluster's gateways, as a path for hosts.
type Gateway struct {
	ID   uint64
	Port Port
	// Up is true if the gateway is serving, as far as the cluster knows.
	Up bool
}

// Login is a host and a target that it is logged in to, by their folded names.
type Login struct{ Target, Initiator string }

// pathSet has the gateways, and those of them at which each host is logged in: see Config.
type pathSet struct {
	gateways  []Gateway
	hostPaths map[Login][]uint64
	used      map[Login][]uint64
	self      uint64
}

// isLastGateway reports whether there are several gateways, and at most one is up.
func (p pathSet) isLastGateway() bool {
	up := 0
	for _, g := range p.gateways {
		if g.Up {
			up++
		}
	}
	return len(p.gateways) > 1 && up <= 1
}

// groups returns an initiator's paths to a target, one per gateway. One is active/optimized, the other running gateways
// are active/non-optimized, and the rest are unavailable.
//
// An initiator has one path to a volume at a time (its epoch). Each move to another gateway stalls commands for a few
// milliseconds, so hosts must not spread their commands across gateways. All volumes of a host are best served by one
// gateway, which can then also copy between them without a move.
//
// The gateways with the highest preference are compared by rendezvous hashing of the initiator's name. This spreads
// hosts across the gateways, all gateways make the same choice, and when one fails or returns only its own hosts move.
func (v *view) groups(t *target, initiator string) []scsi.PortGroup {
	out := make([]scsi.PortGroup, len(v.gateways))
	loggedIn := v.hostPaths[Login{t.name, initiator}]
	compare := func(a, b uint64) int {
		return cmp.Or(
			cmp.Compare(t.preference(a, loggedIn), t.preference(b, loggedIn)),
			cmp.Compare(iscsiname.Rank(initiator, a), iscsiname.Rank(initiator, b)),
		)
	}
	avoided := v.avoids(Login{t.name, initiator})
	best := -1
	for i, g := range v.gateways {
		out[i] = scsi.PortGroup{Tag: g.Port.Group, Port: g.Port.RelativeID, State: scsi.Unavailable}
		if !g.Up {
			continue
		}
		out[i].State = scsi.ActiveNonOptimized
		if avoided && g.Port.Group == v.isolated {
			continue
		}
		if best < 0 || compare(g.ID, v.gateways[best].ID) > 0 {
			best = i
		}
	}
	if best >= 0 {
		out[best].State = scsi.ActiveOptimized
	}
	return out
}

// listedGroups returns the groups that are reported to an initiator. The list does not grow with the cluster.
//
// A host expects the group of each of its paths in the reports of all the others. The portgroups.Fixed gateways with
// the highest rank are always listed, so a cluster that has no more needs no metaserver for that. Their states do not affect
// the choice, because Microsoft's DSM keeps every group that it has seen.
func (v *view) listedGroups(t *target, initiator string) []scsi.PortGroup {
	all := v.groups(t, initiator)
	if len(all) <= portgroups.Fixed {
		return all
	}

	var own, optimized, used, ranked []int // indexes of all, and of v.gateways
	for i := range all {
		ranked = append(ranked, i)
	}
	slices.SortFunc(ranked, func(a, b int) int {
		return cmp.Compare(iscsiname.Rank(initiator, v.gateways[b].ID), iscsiname.Rank(initiator, v.gateways[a].ID))
	})
	usedIDs := v.used[Login{t.name, initiator}]
	for _, i := range ranked {
		switch id := v.gateways[i].ID; {
		case id == v.self:
			own = append(own, i)
		case all[i].State == scsi.ActiveOptimized:
			optimized = append(optimized, i)
		case slices.Contains(usedIDs, id):
			used = append(used, i)
		}
	}

	var out []scsi.PortGroup
	for _, i := range slices.Concat(own, optimized, used, ranked[:portgroups.Fixed]) {
		if len(out) < portgroups.Max && !slices.Contains(out, all[i]) {
			out = append(out, all[i])
		}
	}
	slices.SortFunc(out, func(a, b scsi.PortGroup) int { return cmp.Compare(a.Tag, b.Tag) })
	return out
}

// preference is higher for a gateway at which the host is logged in. Among equals, it is higher for one that does not send
// the target's hosts elsewhere.
func (t *target) preference(gateway uint64, loggedIn []uint64) (n int) {
	if slices.Contains(loggedIn, gateway) {
		n += 2
	}
	if !slices.Contains(t.elsewhere, gateway) {
		n++
	}
	return n
}

// AccessState returns the state that is reported to a host for its path through a target port group.
func (r *Registry) AccessState(l Login, group uint16) scsi.AccessState {
	v := r.now.Load()
	if t := v.targets[l.Target]; t != nil {
		for _, g := range v.groups(t, l.Initiator) {
			if g.Tag == group {
				return g.State
			}
		}
	}
	return scsi.Unavailable
}

// hasOtherPath reports whether a host is logged in at a running gateway other than that of a target port group.
func (p pathSet) hasOtherPath(l Login, group uint16) bool {
	loggedIn := p.hostPaths[l]
	return slices.ContainsFunc(p.gateways, func(g Gateway) bool {
		return g.Up && g.Port.Group != group && slices.Contains(loggedIn, g.ID)
	})
}

// HasOtherPath reports whether a host is known to have a path to which it could fail over from a target port group.
func (r *Registry) HasOtherPath(l Login, group uint16) bool {
	return r.now.Load().hasOtherPath(l, group)
}

// MayHaveOtherPath is HasOtherPath for a gateway with a broken network, which does not believe that all others are down. A
// metaserver that it still reaches probably shares the fault.
func (r *Registry) MayHaveOtherPath(l Login, group uint16) bool {
	return r.now.Load().remembered.hasOtherPath(l, group)
}

func (v *view) avoids(l Login) bool {
	return v.isolated != 0 && v.remembered.hasOtherPath(l, v.isolated)
}

// Avoids reports whether a host is told to prefer other gateways; see SetIsolated.
func (r *Registry) Avoids(l Login) bool { return r.now.Load().avoids(l) }

// SetIsolated makes a target port group non-optimized for all hosts that have another path. 0 ends that. Sessions whose
// states change get 2A/06.
func (r *Registry) SetIsolated(group uint16) {
	r.mu.Lock()
	defer r.mu.Unlock()
	old := r.now.Load()
	next := &view{portals: old.portals, pathSet: old.pathSet, remembered: old.remembered, targets: old.targets, isolated: group}
	r.now.Store(next)
	for key, m := range r.mu.maps {
		r.remapLocked(key, m, next) // the LUNs stay, so there are no notifications
	}
}
