package takeover

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// State is a copyset as the active metaserver sees it.
type State struct {
	// Record is the stored record. It is zero if there is none.
	Record Record
	// Version is that of the stored membership, which is the highest one that a replica has reported and Record.Believes.
	Version uint64
	// Replicas are its members, in the order of their ids.
	Replicas []Replica
	// Want is the number of voters that the pool asks for.
	Want int
	// Active means that this membership follows a confirmation or a takeover, with no third voter since.
	Active bool
	// Shutdown is true while the whole cluster is being stopped. Nothing is taken over then.
	Shutdown bool
	// InUse is true while hosts use the pool, or the members of the copyset are to be changed.
	InUse bool
	Now   time.Time
}

// Replica is a member of a copyset, with the evidence about it.
type Replica struct {
	Peer  layout.PeerID
	Voter bool
	Host
	// Report is nil unless its chunkserver is up, and has reported this peer without an error of the replica or its disk.
	Report *Report
	// Displaced means that its chunkserver reports another peer of the copyset.
	Displaced bool
	// Unusable is how long its chunkserver has reported it with an error, or not at all.
	Unusable time.Duration
	// Wanted means that it is a learner that is meant to become a voter, and KeepsUp that it lacks at most the entries in flight.
	Wanted, KeepsUp bool
	// Replaced means that it is being replaced or removed, and that its vote is no longer needed.
	Replaced bool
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
	// OtherHistory means that it is the only voter, and has heard from another leader.
	OtherHistory bool
}

// Replica returns a member, or nil.
func (s *State) Replica(id layout.PeerID) *Replica {
	if i := slices.IndexFunc(s.Replicas, func(p Replica) bool { return p.Peer == id }); i >= 0 {
		return &s.Replicas[i]
	}
	return nil
}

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
		if p := &s.Replicas[i]; s.MayVote(p) && s.works(p) && !s.leavesNow(p) {
			return p
		}
	}
	return nil
}

// led reports whether a replica is the leader.
func (s *State) led() bool {
	return slices.ContainsFunc(s.Replicas, func(p Replica) bool { return p.Report != nil && p.Report.Leader })
}

// AgreedOn reports whether all voters have the membership of a version, and nothing but this metaserver can change it.
func (s *State) AgreedOn(version uint64) bool {
	return !slices.ContainsFunc(s.voters(), func(p *Replica) bool {
		r := p.Report
		return r == nil || r.Version != version || !r.Settled || !p.Fenced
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
