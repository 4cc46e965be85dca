package placement

import (
	"slices"

	"github.com/ashlar-storage/ashlar/internal/base/takeover"
)

// TwoCopies is the stored state of a copyset that follows the rules for two replicas. It is immutable.
type TwoCopies struct {
	takeover.Record
	// OneCopyUnixMs is the time of the takeover since which only one replica has been current, or 0. It is for display only.
	OneCopyUnixMs int64 `json:"one_copy_unix_ms,omitempty"`
}

// Current returns the members that have every acknowledged write. It is empty if that is unknown, and for a copyset without
// TwoCopies.
func (r *Copyset) Current() []Peer {
	return slices.DeleteFunc(slices.Clone(r.Peers), func(p Peer) bool { return r.TwoCopies == nil || !r.TwoCopies.Has(p.ID) })
}

// Returning returns the learner that a takeover has left behind, and that is to vote again.
func (r *Copyset) Returning() (Peer, bool) {
	voters := 0
	var learner Peer
	for _, p := range r.Peers {
		removed := slices.ContainsFunc(r.Removed, func(q Peer) bool { return q.ID == p.ID })
		switch {
		case p.Role == Voter:
			voters++
		case learner.ID == 0 && !removed && (r.Op == nil || r.Op.NewPeer != p.ID):
			learner = p
		}
	}
	return learner, r.TwoCopies != nil && voters == 1 && learner.ID != 0
}

// Diverged reports whether two replicas have each continued alone.
func (s *CopysetState) Diverged() bool {
	if s.Record.TwoCopies == nil {
		return false
	}
	alone := 0
	for _, rep := range s.Reports {
		if rep.OtherHistory {
			return true
		}
		if m, _ := rep.Member(rep.Peer); rep.Settled && m.ID != 0 && m.Role == Voter && rep.voters() == 1 {
			alone++
		}
	}
	return alone > 1
}
