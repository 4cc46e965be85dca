package takeover

import (
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// State is a copyset as the active metaserver sees it.
type State struct {
	// Version is that of the stored membership, which is the highest one that a replica has reported and Record.Believes.
	Version uint64
	// Replicas are its members, in the order of their ids.
	Replicas []Replica
	// Want is the number of voters that the pool asks for.
	Want int
	// Active means that this membership follows a confirmation or a takeover, with no third voter since.
	Active bool
}

// Replica is a member of a copyset.
type Replica struct {
	Peer  layout.PeerID
	Voter bool
	// Report is nil unless its chunkserver is up and has reported this peer.
	Report *Report
	// Failed means that it keeps the copyset from committing, or would as a voter. That needs evidence: no Report is none.
	Failed bool
	// Leaving means that it should stop voting: its chunkserver is about to stop, or it is to be replaced or removed now.
	Leaving bool
	// Stale means that Report has not just arrived. Its chunkserver may have died since, and a takeover is never withdrawn.
	Stale bool
	// Ready means that it is a learner that has caught up, and is meant to become a voter.
	Ready bool
}

// Report is what a replica says about itself.
type Report struct {
	Leader bool
	// Version is that of the membership that it has applied, and SoleVoter means that it is the only voter there.
	Version   uint64
	SoleVoter bool
	// Takeover is the number of the last takeover that it has applied.
	Takeover uint64
	// Confirmed is the token of the last confirmation that it has applied since that membership began, or 0.
	Confirmed uint64
	// Settled means that the membership is durable there, and that no later change or takeover is in its log or on its way there.
	Settled bool
	// Fenced means that it had stored the election revision of the active metaserver before it made this report.
	Fenced bool
	// OtherHistory means that it is the only voter, and has heard from another leader.
	OtherHistory bool
}

// works reports whether the replica may be relied on.
func (p *Replica) works() bool { return p.Report != nil && !p.Failed }

func (s *State) voters() (voters []*Replica) {
	for i := range s.Replicas {
		if s.Replicas[i].Voter {
			voters = append(voters, &s.Replicas[i])
		}
	}
	return voters
}

// readyLearner returns a learner that can vote now, or nil.
func (s *State) readyLearner() *Replica {
	for i := range s.Replicas {
		if p := &s.Replicas[i]; !p.Voter && p.Ready && p.works() && !p.Leaving {
			return p
		}
	}
	return nil
}

// led reports whether a replica is the leader.
func (s *State) led() bool {
	return slices.ContainsFunc(s.Replicas, func(p Replica) bool { return p.Report != nil && p.Report.Leader })
}

// agreed reports whether all voters have the stored membership, and nothing but this metaserver can change it.
func (s *State) agreed() bool {
	return !slices.ContainsFunc(s.voters(), func(p *Replica) bool {
		r := p.Report
		return r == nil || r.Version != s.Version || !r.Settled || !r.Fenced
	})
}

// Diverged reports whether two replicas have each continued alone. Only a salvage can choose between them.
//
// Two sole voters prove that only if they have the same takeover number. Otherwise one report may be late, and from before the
// other's takeover.
func (s *State) Diverged() bool {
	var alone []uint64
	for _, p := range s.Replicas {
		switch r := p.Report; {
		case r == nil:
		case r.OtherHistory:
			return true
		case !r.SoleVoter || !r.Settled:
		case slices.Contains(alone, r.Takeover):
			return true
		default:
			alone = append(alone, r.Takeover)
		}
	}
	return false
}
