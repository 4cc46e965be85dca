package placement

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/control/takeover"
)

const (
	// blockingMax is how long a replica may be missing or report an error before the other one takes over.
	blockingMax = 2 * time.Second
	// restMin and restMax bound RestAfter.
	restMin, restMax = 30 * time.Second, 8 * time.Minute
)

// RestAfter returns how long a replica must work before it votes again, after its faults have caused a number of takeovers.
func RestAfter(takeovers int) time.Duration {
	rest := restMin
	for n := 1; n < takeovers && rest < restMax; n++ {
		rest *= 2
	}
	return rest
}

// Host is the condition of a member's chunkserver. The zero value is that of one about which nothing is known.
type Host struct {
	// Dead is true if it has stopped or was removed, or if nothing has heard from it although the other replica's heartbeats arrive.
	Dead bool
	// Silent is true if it runs, but its heartbeats do not arrive.
	Silent bool
	// DiskFailed is true if its disk has failed, or stalls while the other voter's does not.
	DiskFailed bool
	// Stalled is true while its disk stalls.
	Stalled bool
	// Unreached is true if a learner's link with the leader is broken, or a voter's link with the other voter has trouble.
	Unreached bool
	// Outvoted is true if that link has failed, and the other voter's zone has won.
	Outvoted bool
	// RestsUntil is the time before which a learner does not vote, because of its earlier faults. It may be zero.
	RestsUntil time.Time
	// Stale is true unless its last heartbeat has just arrived.
	Stale bool
	// Stopping is true if its process is about to stop.
	Stopping    bool
	Maintenance bool
	// Fenced is as in takeover.Report.
	Fenced bool
}

// takeoverState returns the copyset as package takeover sees it.
func (s *CopysetState) takeoverState() *takeover.State {
	r := s.Record
	out := &takeover.State{Version: r.ConfVersion, Want: s.Pair.Want, Active: s.reportsPair()}
	out.Replicas = make([]takeover.Replica, 0, len(r.Peers))
	for _, p := range r.Peers {
		replica := takeover.Replica{Peer: p.ID, Voter: p.Role == Voter, Report: s.takeoverReport(p), Ready: s.mayVote(p)}
		replica.Stale = s.Pair.Hosts[p.Chunkserver].Stale
		if !s.Pair.Shutdown {
			// A survivor that is about to stop might not apply the order, and the other could then not continue either.
			replica.Failed = s.fails(p) && !s.otherVoter(p, func(q Peer) bool { return s.Pair.Hosts[q.Chunkserver].Stopping })
			replica.Leaving = s.leaves(p)
		}
		out.Replicas = append(out.Replicas, replica)
	}
	return out
}

// takeoverReport returns the report of a member, or nil if it must not be relied on.
func (s *CopysetState) takeoverReport(p Peer) *takeover.Report {
	host := s.Pair.Hosts[p.Chunkserver]
	if !s.works(p.Chunkserver, p.ID) || host.Stalled || host.DiskFailed {
		return nil
	}
	rep := s.Reports[p.Chunkserver]
	return &takeover.Report{
		Leader: p.Chunkserver == s.LeaderOn && !s.Pair.TransferOverdue, Version: rep.ConfVersion, SoleVoter: rep.soleVoter(),
		Takeover: rep.Takeover, Confirmed: rep.Confirmed, Settled: rep.Settled, Fenced: host.Fenced,
	}
}

// isVoter reports whether the reporter votes in the membership that it has applied.
func (r *ReplicaReport) isVoter() bool {
	m, ok := r.Member(r.Peer)
	return ok && m.Role == Voter
}

// soleVoter reports whether it is the only voter there.
func (r *ReplicaReport) soleVoter() bool { return r.voters() == 1 && r.isVoter() }

// otherVoter reports whether a voter other than p meets a condition.
func (s *CopysetState) otherVoter(p Peer, meets func(Peer) bool) bool {
	return slices.ContainsFunc(s.Record.Peers, func(q Peer) bool { return q.ID != p.ID && q.Role == Voter && meets(q) })
}

// fails reports whether there is evidence that a member cannot acknowledge writes.
func (s *CopysetState) fails(p Peer) bool { return s.failsItself(p) || s.losesPartition(p) }

// losesPartition reports whether a voter has to give way because its link with the other one has failed. That is the one in the
// losing zone, unless the other could not take over.
func (s *CopysetState) losesPartition(p Peer) bool {
	t := s.Record.Pair
	if t == nil || p.Role != Voter {
		return false
	}
	if s.Pair.Hosts[p.Chunkserver].Outvoted {
		return s.otherVoter(p, func(q Peer) bool { return t.Has(q.ID) && !s.failsItself(q) })
	}
	return !t.Has(p.ID) && s.otherVoter(p, func(q Peer) bool { return s.Pair.Hosts[q.Chunkserver].Outvoted })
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
	latest := *s
	latest.Record = next
	return p, s.urgency(p) == stays && latest.fails(p)
}

// failsItself is fails without regard to the link between the voters.
func (s *CopysetState) failsItself(p Peer) bool {
	on := p.Chunkserver
	host := s.Pair.Hosts[on]
	switch {
	case host.Dead || host.DiskFailed || s.hasOther(on, p.ID):
		return true
	case host.Silent:
		return s.otherVoter(p, func(q Peer) bool {
			return s.has(q.Chunkserver, q.ID) && s.Reports[q.Chunkserver].Leaderless >= electionMax
		})
	}
	return max(s.Missing[on], s.Failing[on]) >= blockingMax
}

// urgency is the reason why a member should not vote. Of two voters, the one with the more urgent reason leaves.
type urgency uint8

const (
	stays urgency = iota
	isReplaced
	inMaintenance
	isStopping
)

func (s *CopysetState) urgency(p Peer) urgency {
	switch host := s.Pair.Hosts[p.Chunkserver]; {
	case host.Stopping:
		return isStopping
	case host.Maintenance:
		return inMaintenance
	case s.replacedNow(p):
		return isReplaced
	}
	return stays
}

// leaves returns takeover.Replica.Leaving.
func (s *CopysetState) leaves(p Peer) bool {
	own := s.urgency(p)
	if p.Role == Learner && own == inMaintenance { // two copies are better than one if both are in maintenance
		return s.replacedNow(p) || !s.otherVoter(p, func(q Peer) bool { return s.urgency(q) == own })
	}
	return own != stays && (p.Role == Learner || !s.otherVoter(p, func(q Peer) bool { return s.urgency(q) > own }))
}

// replacedNow reports whether a member is the old peer of an operation that needs its vote no longer. Until the new peer has
// the data, the old one still votes, and returns after a takeover.
func (s *CopysetState) replacedNow(p Peer) bool {
	op := s.Record.Op
	switch {
	case op == nil || op.OldPeer != p.ID:
		return false
	case s.Record.votes(op.NewPeer):
		return true
	case op.Abort:
		return false
	case op.NewPeer == 0 || op.Same():
		return true
	}
	successor, member := s.Record.Peer(op.NewPeer)
	if !member || s.urgency(successor) != stays {
		return false
	}
	if p.Role == Voter {
		return s.mayVote(successor)
	}
	// After the takeover, the leader does not know yet how much the new peer has.
	hasData := s.takeoverReport(successor) != nil && s.Reports[op.NewChunkserver].Applied > 0
	return hasData && !s.Stalled() && (s.Leader == nil || !s.Leader.FarBehind(op.NewPeer))
}

// mayVote returns takeover.Replica.Ready.
func (s *CopysetState) mayVote(p Peer) bool {
	op := s.Record.Op
	added := op != nil && !op.Abort && op.NewPeer == p.ID
	if p.Role != Learner || !added && !s.awaits(p) || !s.ledInRecord() {
		return false
	}
	return s.takeoverReport(p) != nil && s.RestsUntil(p).IsZero() && !s.Pair.Hosts[p.Chunkserver].Unreached && s.keepsUp(p)
}

// keepsUp reports whether writes would not wait for a learner if it voted. A busy copyset always has entries in flight, so it may
// lack the latest ones. Their age is limited, not their size: the lags of all copysets of a disk then add up to a moment's writes.
func (s *CopysetState) keepsUp(p Peer) bool {
	m, _ := s.Leader.Member(p.ID)
	return caughtUp(s.Leader, m) && m.Match+s.Pair.JustCommitted >= s.Leader.Commit
}

// RestsUntil returns the time before which a learner does not vote because of its earlier faults, or zero. It does not wait if
// the voter has to leave.
func (s *CopysetState) RestsUntil(p Peer) time.Time {
	if s.Pair == nil {
		return time.Time{}
	}
	until := s.Pair.Hosts[p.Chunkserver].RestsUntil
	if !until.After(s.Pair.Now) || s.otherVoter(p, func(q Peer) bool { return s.urgency(q) != stays }) {
		return time.Time{}
	}
	return until
}

// ledInRecord reports whether the copyset has a leader, with the stored membership.
func (s *CopysetState) ledInRecord() bool {
	return s.Leader != nil && s.Record.Founded && s.Leader.ConfVersion == s.Record.ConfVersion
}
