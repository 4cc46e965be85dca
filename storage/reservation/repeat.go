package reservation

// Repeats reports whether r only repeats what s already says, as the periodic checks of a failover cluster do, and returns
// its status. Such a request is a registration, reservation or release that fails, or that changes nothing but
// PRGENERATION.
//
// It needs no Ports, and s may lack later changes that were not Narrowed. One of those may have registered the nexus, so a
// request that succeeds counts only if s has the nexus.
func (s *State) Repeats(r *Request) (Status, bool) {
	switch r.Action {
	case Register, RegisterAndIgnore, Reserve, Release, LegacyReserve, LegacyRelease:
	default:
		return Good, false
	}
	if r.AllPorts {
		return Good, false
	}
	next := *s
	if status := next.do(r); status != Good {
		return status, true
	}
	next.Generation = s.Generation
	known := s.KeyOf(r.Nexus) != 0 || s.Legacy != nil && s.same(s.Legacy.Nexus, r.Nexus)
	return Good, known && next.equal(s)
}
