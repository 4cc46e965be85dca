package takeover

import (
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Applies reports whether a copyset needs a Record. have says whether it has one now. Without one, the ordinary rules of placement
// change its voters.
func Applies(have bool, s *State) bool {
	switch voters := len(s.voters()); {
	case voters > 2:
		return false
	case s.Want == 2:
		return true
	case voters == 2 && s.Active: // restored metadata may predate the list on which an earlier metaserver still acts
		return true
	}
	return have && (s.Want > 1 || len(s.Replicas) > 1)
}

// Advance returns the record after the latest reports. It must be stored before Next is called with it.
func Advance(s *State) Record {
	r := s.Record
	if s.Diverged() {
		return r
	}
	if r.Ordered {
		r.Ordered = !r.applied(s)
		return r
	}

	r = r.list(s)
	if survivor := r.survivor(s); survivor != nil && !survivor.Stale && !s.needsTransfer(survivor) {
		r.Current = []layout.PeerID{survivor.Peer}
		r.Number = max(r.Number, survivor.Report.Takeover) + 1
		r.Ordered = true
	} else if s.mayGrow() {
		r.Current = nil
		r.Growing = s.Version
	}
	return r
}

// applied reports whether the ordered takeover is part of the stored membership.
func (r Record) applied(s *State) bool {
	return slices.ContainsFunc(s.Replicas, func(p Replica) bool {
		return r.Has(p.Peer) && p.Report != nil && p.Report.Takeover >= r.Number && p.Report.Version <= s.Version
	})
}

// growing reports whether a third voter may be added to the stored membership.
func (r Record) growing(s *State) bool { return r.Growing != 0 && r.Growing == s.Version }

// list makes the voters current if invariant 2 allows it.
func (r Record) list(s *State) Record {
	voters := s.voters()
	if len(voters) > 2 || r.growing(s) || !s.AgreedOn(s.Version) {
		return r
	}
	next := r
	next.Current = nil
	for _, p := range voters {
		if len(voters) == 2 && p.Report.Confirmed != r.Token {
			return r
		}
		next.Current = append(next.Current, p.Peer)
		next.Number = max(next.Number, p.Report.Takeover)
	}
	return next
}

// survivor returns the current replica that should continue without the other voter, or nil.
func (r Record) survivor(s *State) *Replica {
	voters := s.voters()
	if len(voters) != 2 {
		return nil
	}
	for i, p := range voters {
		other := voters[1-i]
		if r.Has(p.Peer) && s.works(p) && (s.givenUp(other) || s.leavesNow(other) && !s.leavesNow(p)) && s.MayLoseVote(other) {
			return p
		}
	}
	return nil
}

// IfUsed returns the replica that would take over if a host used the copyset now, or nil.
func (s State) IfUsed() *Replica {
	s.InUse = true
	return s.Record.survivor(&s)
}

// needsTransfer reports whether a planned takeover should wait until its survivor leads, which spares hosts the wait for a lease.
func (s *State) needsTransfer(survivor *Replica) bool {
	failed := slices.ContainsFunc(s.voters(), s.givenUp)
	return !failed && !survivor.Report.Leader && s.led()
}

// mayGrow reports whether a learner should become a third voter now.
func (s *State) mayGrow() bool {
	voters := s.voters()
	return s.Want > 2 && len(voters) == 2 && s.works(voters[0]) && s.works(voters[1]) && s.AgreedOn(s.Version) && s.readyLearner() != nil
}

// Action is the kind of a Step.
type Action uint8

// The actions. TakeOver goes to the chunkserver of Step.Peer, and the others go to the leader.
const (
	Wait Action = iota
	// TakeOver makes the peer the only voter, with Record.Number.
	TakeOver
	// Transfer makes the peer the leader.
	Transfer
	// Promote makes the peer a voter, if the membership still has State.Version.
	Promote
	// Confirm commits Record.Token, if the membership still has State.Version.
	Confirm
)

// Step is the next order for a copyset. It is repeated until the reports show its effect.
type Step struct {
	Action Action
	Peer   layout.PeerID
}

// Next returns the next step for the stored record. While a copyset has up to two voters, nothing else may promote or remove one.
func Next(s *State) Step {
	r := s.Record
	if s.Diverged() {
		return Step{}
	}
	if r.Ordered {
		return Step{TakeOver, r.Current[0]}
	}

	voters, learner := s.voters(), s.readyLearner()
	survivor := r.survivor(s)
	growing := len(voters) == 2 && r.growing(s)
	switch {
	case survivor != nil && s.needsTransfer(survivor):
		return Step{Transfer, survivor.Peer}
	case growing && learner != nil: // even if the pool no longer asks for it: only a new membership ends the time without a list
		return Step{Promote, learner.Peer}
	case len(voters) == 2 && len(r.Current) < 2 && !growing:
		return Step{Action: Confirm}
	case len(voters) == 1 && learner != nil && r.Has(voters[0].Peer): // current first, to take over again if the new voter fails
		return Step{Promote, learner.Peer}
	}
	return Step{}
}
