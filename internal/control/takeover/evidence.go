package takeover

import (
	"slices"
	"time"
)

// This file judges the evidence about each replica: whether it has failed, should leave, or may vote again. A wrong judgement can
// cost a pause or a copy, but no acknowledged write: the invariants do not depend on it.

const (
	// unusableMax is how long a replica may be missing or report an error before the other one takes over.
	unusableMax = 2 * time.Second
	// slowDisk is the Host.Delay from which a disk can explain why hosts wait.
	slowDisk = time.Second
)

// Host is the condition of a member's chunkserver. The zero value is that of one about which nothing is known.
type Host struct {
	// Dead is true if it has stopped, or if nothing has heard from it although the other replica's heartbeats arrive.
	Dead bool
	// Lost is true if it was removed, or its disk has failed.
	Lost bool
	// Stalled is true while its disk stalls. Delay is the length of that stall or of an unfinished write, or of its slowest recent syncs.
	Stalled bool
	Delay   time.Duration
	// Overdue is true if hosts have waited too long for the two voters, while this one was ready; see Waits.TooLong.
	Overdue bool
	// Unreached is true if a learner's link with the leader is broken, or a voter's link with the other voter.
	Unreached bool
	// Outvoted is true if ChooseSide has chosen the other voter's zone.
	Outvoted bool
	// Needed is true if it has the only current replica of a copyset that it shares with the other voter's zone.
	Needed bool
	// RestsUntil is the time before which a learner does not vote, because of its earlier faults. It may be zero.
	RestsUntil time.Time
	// Stale is true unless its last heartbeat has just arrived. It may have died since, and a takeover is never withdrawn.
	Stale bool
	// Stopping is true if its process is about to stop.
	Stopping    bool
	Maintenance bool
	// Fenced is true if it had stored the election revision of the active metaserver before it sent that heartbeat.
	Fenced bool
}

// Fails reports whether there is evidence that a replica keeps the copyset from committing, or would as a voter. No Report is none.
func (s *State) Fails(p *Replica) bool {
	return p.isOut() || p.Voter && s.OtherVoter(p, func(q *Replica) bool { return q.Overdue && !q.isOut() && s.givesWay(p, q) })
}

// isOut reports whether a replica is known not to serve, so that hosts need not wait for it at all.
func (p *Replica) isOut() bool { return p.Dead || p.isBroken() }

// isBroken reports whether it would not serve even if its chunkserver ran and was reached.
func (p *Replica) isBroken() bool { return p.Lost || p.Displaced || p.Unusable >= unusableMax }

// givesWay chooses between two voters for which hosts have waited too long, and reports whether q should continue without p. Of two
// disks that are both slow, neither should.
func (s *State) givesWay(p, q *Replica) bool {
	switch {
	case !s.Record.Has(q.Peer):
		return false
	case max(p.Delay, q.Delay) >= slowDisk && !p.Unreached:
		return p.Delay > 2*q.Delay
	}
	return p.Outvoted || p.Report == nil || !s.Record.Has(p.Peer)
}

// MayLoseVote reports whether the pool is better off without the vote of p, which has failed or should leave. It applies
// invariants 8 and 10.
func (s *State) MayLoseVote(p *Replica) bool {
	switch {
	case p.isBroken() || p.Replaced: // waiting would not bring it back
		return true
	case p.Needed:
		return false
	}
	return s.InUse || p.Maintenance
}

// givenUp reports whether the rules act on a replica's failure. A survivor that is about to stop might not apply the order, and the
// other could then not continue either.
func (s *State) givenUp(p *Replica) bool {
	return !s.Shutdown && s.Fails(p) && !s.OtherVoter(p, func(q *Replica) bool { return q.Stopping })
}

// works reports whether a replica may be relied on.
func (s *State) works(p *Replica) bool { return p.Report != nil && !s.givenUp(p) }

// urgency is the reason why a member should not vote. Of two voters, the one with the more urgent reason leaves.
type urgency uint8

const (
	stays urgency = iota
	isReplaced
	inMaintenance
	isStopping
)

func (p *Replica) urgency() urgency {
	switch {
	case p.Stopping:
		return isStopping
	case p.Maintenance:
		return inMaintenance
	case p.Replaced:
		return isReplaced
	}
	return stays
}

// Stays reports whether a replica has no planned reason to stop voting.
func (p *Replica) Stays() bool { return p.urgency() == stays }

// Leaves reports whether a voter should stop voting for a planned reason, or a learner should not begin.
func (s *State) Leaves(p *Replica) bool {
	switch own := p.urgency(); {
	case own == stays:
		return false
	case p.Voter:
		return !s.OtherVoter(p, func(q *Replica) bool { return q.urgency() > own })
	case own == inMaintenance && !p.Replaced: // two copies are better than one if both are in maintenance
		return !s.OtherVoter(p, func(q *Replica) bool { return q.urgency() == own })
	}
	return true
}

// leavesNow reports whether the rules act on Leaves.
func (s *State) leavesNow(p *Replica) bool { return !s.Shutdown && s.Leaves(p) }

// MayVote reports whether a learner is meant to become a voter, and writes would not wait for it.
func (s *State) MayVote(p *Replica) bool {
	return !p.Voter && p.Wanted && p.KeepsUp && p.Report != nil && !p.Unreached && !s.Rests(p)
}

// Rests reports whether a learner waits for Host.RestsUntil. It does not wait if a voter has to leave.
func (s *State) Rests(p *Replica) bool {
	return p.RestsUntil.After(s.Now) && !s.OtherVoter(p, func(q *Replica) bool { return !q.Stays() })
}

// OtherVoter reports whether a voter other than p meets a condition.
func (s *State) OtherVoter(p *Replica, meets func(*Replica) bool) bool {
	return slices.ContainsFunc(s.voters(), func(q *Replica) bool { return q.Peer != p.Peer && meets(q) })
}
