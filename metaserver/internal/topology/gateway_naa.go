package topology

import "context"

// AllKnowLargeUnmap reports whether all gateways, including those that are down, would announce the same UNMAP limits for a
// volume whose NAA designator has the checksum of package naa.
func (gs *Gateways) AllKnowLargeUnmap() bool {
	gs.mu.RLock()
	defer gs.mu.RUnlock()
	for _, g := range gs.mu.gateways {
		if !g.rec.KnowsLargeUnmap {
			return false
		}
	}
	return true
}

// SetKnowsLargeUnmap records what a gateway's heartbeat says. A handover changes it without a registration.
func (gs *Gateways) SetKnowsLargeUnmap(ctx context.Context, id uint64, knows bool) error {
	outdated := func(r *GatewayRecord) bool { return r.KnowsLargeUnmap != knows }
	return gs.amend(ctx, id, outdated, func(r *GatewayRecord) { r.KnowsLargeUnmap = knows })
}
