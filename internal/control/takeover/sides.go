package takeover

import "cmp"

// Side is one of two zones whose link has trouble.
type Side struct {
	Zone string
	// Alone counts the copysets for which it is current, and the other zone is not.
	Alone int
	// Heard is true if it sends heartbeats.
	Heard bool
	// Apart counts the zones with which it has a troubled link.
	Apart int
	// Sessions counts the host sessions of the gateways that reach it.
	Sessions int
	// Probed is true if its link to the metaserver has been tested, and Good if nothing speaks against that link.
	Probed, Good bool
}

// Verdict names the zone that continues if the link between two zones fails.
type Verdict struct {
	Winner string
	// Final is false while a probe is outstanding.
	Final bool
}

// ChooseSide decides which voter takes over if their link fails while both run. Volumes span copysets, so the same zone has to win
// them all, or hosts would wait on both sides. The choice is not stored. After the first takeover, Alone keeps it.
func ChooseSide(a, b Side) Verdict {
	order := cmp.Or(
		cmp.Compare(a.Alone, b.Alone),
		prefer(a.Heard, b.Heard),
		cmp.Compare(b.Apart, a.Apart), // gateways also need the copysets in the other zones
		prefer(a.Sessions > 0, b.Sessions > 0),
		prefer(a.Good, b.Good),
		cmp.Compare(a.Sessions, b.Sessions),
		cmp.Compare(b.Zone, a.Zone),
	)
	contested := a.Heard && b.Heard
	v := Verdict{Winner: a.Zone, Final: !contested || a.Probed && b.Probed}
	if order < 0 {
		v.Winner = b.Zone
	}
	return v
}

// prefer is positive if only a is true, and negative if only b is.
func prefer(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}
