package placement

import (
	"cmp"
	"time"

	"github.com/ashlar-storage/ashlar/internal/control/takeover"
)

// takeoverState returns a pair as package takeover sees it.
func (s *CopysetState) takeoverState() *takeover.State {
	out := s.evidence()
	op := s.Record.Op
	for i, p := range s.Record.Peers {
		if p.Role == Learner {
			added := op != nil && !op.Abort && op.NewPeer == p.ID
			out.Replicas[i].Wanted = added || s.awaits(p)
			out.Replicas[i].KeepsUp = s.keepsUp(p)
		}
	}
	if op == nil {
		return out
	}

	// This comes last, because it depends on whether the new peer may vote.
	if old := out.Replica(op.OldPeer); old != nil {
		old.Replaced = s.replacedNow(out, old)
	}
	return out
}

// evidence returns the part of takeoverState that shows which members have failed.
func (s *CopysetState) evidence() *takeover.State {
	r := s.Record
	out := &takeover.State{
		Record: r.takeovers(), Version: r.ConfVersion, Replicas: make([]takeover.Replica, len(r.Peers)),
		Want: s.Pair.Want, Active: s.reportsPair(), Shutdown: s.Pair.Shutdown, InUse: s.Pair.InUse || r.Op != nil, Now: s.Pair.Now,
	}
	for i, p := range r.Peers {
		out.Replicas[i] = *s.replica(p)
	}
	return out
}

// replica returns the evidence about a peer, which need not be a member.
func (s *CopysetState) replica(p Peer) *takeover.Replica {
	on := p.Chunkserver
	out := &takeover.Replica{
		Peer: p.ID, Voter: p.Role == Voter, Host: s.Pair.Hosts[on], Displaced: s.hasOther(on, p.ID), Unusable: max(s.Missing[on], s.Failing[on]),
	}
	if !s.has(on, p.ID) {
		return out
	}

	rep := s.Reports[on]
	if rep.Error == "" && !out.Stalled && !out.Lost {
		out.Report = &takeover.Report{
			Leader: on == s.LeaderOn && !s.Pair.TransferOverdue, Version: rep.ConfVersion, SoleVoter: rep.soleVoter(),
			Takeover: rep.Takeover, Confirmed: rep.Confirmed, Settled: rep.Settled,
		}
	}
	return out
}

// isVoter reports whether the reporter votes in the membership that it has applied.
func (r *ReplicaReport) isVoter() bool {
	m, ok := r.Member(r.Peer)
	return ok && m.Role == Voter
}

// soleVoter reports whether it is the only voter there.
func (r *ReplicaReport) soleVoter() bool { return r.voters() == 1 && r.isVoter() }

// replacedNow reports whether the operation needs the vote of its old peer no longer. Until the new peer has the data, the old one
// still votes, and returns after a takeover.
func (s *CopysetState) replacedNow(state *takeover.State, old *takeover.Replica) bool {
	op := s.Record.Op
	successor := state.Replica(op.NewPeer)
	switch {
	case s.Record.votes(op.NewPeer):
		return true
	case op.Abort:
		return false
	case op.NewPeer == 0 || op.Same():
		return true
	case successor == nil || !successor.Stays():
		return false
	case old.Voter:
		return state.MayVote(successor)
	}
	// After the takeover, the leader does not know yet how much the new peer has.
	hasData := successor.Report != nil && s.Reports[op.NewChunkserver].Applied > 0
	return hasData && !s.Stalled() && (s.Leader == nil || !s.Leader.FarBehind(op.NewPeer))
}

// unappliedMax is the size of the committed entries that a learner may have yet to apply when it becomes a voter.
const unappliedMax = 16 << 20

// keepsUp reports whether writes would not wait for a learner if it voted. The leader's word is not enough, because its index
// may be from before the learner's restart. So the learner must report that it follows this leader, and has applied its log.
func (s *CopysetState) keepsUp(p Peer) bool {
	if !s.ledInRecord() || !s.has(p.Chunkserver, p.ID) {
		return false
	}
	m, _ := s.Leader.Member(p.ID)
	own := s.Reports[p.Chunkserver]
	follows := own.Term == s.Leader.Term && !own.LeaderlessLonger
	applied := own.ConfVersion == s.Leader.ConfVersion && own.UnappliedBytes <= unappliedMax
	return caughtUp(s.Leader, m) && !m.Lags && follows && applied
}

// ledInRecord reports whether the copyset has a leader, with the stored membership.
func (s *CopysetState) ledInRecord() bool {
	return s.Leader != nil && s.Record.Founded && s.Leader.ConfVersion == s.Record.ConfVersion
}

// FaultyVoter returns the voter that the takeover in next removes for a fault. ok is false if next has no new takeover, or a planned one.
func (s *CopysetState) FaultyVoter(next *Copyset) (p Peer, ok bool) {
	voters, two := next.TwoVoters()
	if !two || !next.TakeoverOrdered() || s.Record.TakeoverOrdered() {
		return p, false
	}
	p = voters[0]
	if next.Pair.Has(p.ID) {
		p = voters[1]
	}
	return p, s.stays(p) && s.with(next).evidence().Fails(s.replica(p))
}

// Dormant reports whether a pair lacks a voter, and would have had a takeover if a host used it. The first request causes that.
func (s *CopysetState) Dormant() bool {
	if s.Mode != ModePair || s.Pair.Undisturbed || s.Pair.Salvaging || s.Record.TakeoverOrdered() {
		return false
	}
	state := s.evidence()
	survivor := state.IfUsed()
	return survivor != nil && state.OtherVoter(survivor, func(p *takeover.Replica) bool { return p.Dead })
}

// stays reports whether a peer has no planned reason to stop voting.
func (s *CopysetState) stays(p Peer) bool {
	return cmp.Or(s.takeoverState().Replica(p.ID), s.replica(p)).Stays()
}

// RestsUntil returns the time before which a learner does not vote because of its earlier faults, or zero.
func (s *CopysetState) RestsUntil(p Peer) time.Time {
	if learner := s.replica(p); s.takeoverState().Rests(learner) {
		return learner.RestsUntil
	}
	return time.Time{}
}
