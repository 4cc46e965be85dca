package placement

import (
	"slices"

	"github.com/ashlar-storage/ashlar/internal/control/takeover"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// In a pair, an operation only adds and removes learners. The rules of package takeover change the voters:
//
//	move       create → learn → catch up → take over → promote → confirm → remove
//	in place   take over → remove → clear → create → learn → catch up → promote
//	remove     take over → remove

// The further steps of an operation.
const (
	StepTakeOver = "let the other replica take over"
	StepConfirm  = "confirm that the voters have all writes"
)

// TakeoverOrder returns the next order of package takeover, and the chunkserver to send it to, which is 0 if there is
// none. Orders does not include it.
func TakeoverOrder(s *CopysetState) (layout.ChunkserverID, Order) {
	r := s.Record
	if s.Mode != ModePair || r.Pair == nil {
		return 0, Order{}
	}
	step := takeover.Next(s.takeoverState())
	p, _ := r.Peer(step.Peer)
	switch {
	case step.Action == takeover.TakeOver:
		return p.Chunkserver, Order{Copyset: r.ID, Action: ActionTakeOver, Peer: p.ID, Number: r.Pair.Number}
	case !s.ledInRecord():
	case step.Action == takeover.Transfer:
		return s.LeaderOn, Order{Copyset: r.ID, Action: ActionTransfer, Peer: p.ID}
	case step.Action == takeover.Promote:
		return s.LeaderOn, s.change(p.ID, p.Chunkserver, Promote)
	case step.Action == takeover.Confirm && s.Leader.Confirmed != r.Pair.Token:
		return s.LeaderOn, Order{Copyset: r.ID, Action: ActionConfirm, Replaces: r.ConfVersion, Number: r.Pair.Token}
	}
	return 0, Order{}
}

// change returns the order for one change of the stored membership.
func (s *CopysetState) change(p layout.PeerID, on layout.ChunkserverID, a MemberAction) Order {
	return Order{Copyset: s.Record.ID, Action: ActionChange, Replaces: s.Record.ConfVersion, Changes: []MemberChange{{p, on, a}}}
}

// stepWaiting is Step for a pair whose operation cannot continue now.
func (s *CopysetState) stepWaiting() (string, layout.ChunkserverID, Order) {
	switch {
	case s.Record.Op == nil:
		return "", 0, Order{}
	case s.Record.TakeoverOrdered():
		return StepTakeOver, 0, Order{}
	}
	return StepWait, 0, Order{}
}

// stepPair is Step for a pair.
func (s *CopysetState) stepPair() (string, layout.ChunkserverID, Order) {
	r := s.Record
	if r.Pair == nil || r.Pair.Ordered || !s.ledInRecord() {
		return s.stepWaiting()
	}

	op := r.Op
	for _, p := range r.Peers {
		added := op != nil && !op.Abort && op.NewPeer == p.ID
		replaced := op != nil && op.OldPeer == p.ID && r.votes(op.NewPeer)
		if p.Role == Learner && !added && !replaced && !s.awaits(p) {
			return StepTakeBack, s.LeaderOn, s.change(p.ID, p.Chunkserver, RemoveMember)
		}
	}
	if op == nil {
		return "", 0, Order{}
	}

	state := s.takeoverState()
	old, successor := state.Replica(op.OldPeer), state.Replica(op.NewPeer)
	member := successor != nil
	switch {
	case op.Abort && !r.votes(op.NewPeer): // Advance ends the operation
		return StepTakeBack, 0, Order{}
	case old != nil && (op.NewPeer == 0 || op.Same() || r.votes(op.NewPeer)):
		return s.removeOld(state, old)
	case op.NewPeer == 0: // Advance ends the operation
		return StepRemove, 0, Order{}
	case !member && s.hasOther(op.NewChunkserver, op.NewPeer): // the order comes from Removed
		return StepClear, 0, Order{}
	case !member && !s.has(op.NewChunkserver, op.NewPeer):
		return StepCreate, op.NewChunkserver, Order{Copyset: r.ID, Action: ActionJoin, Peer: op.NewPeer, Peers: r.Peers}
	case !member:
		return StepLearn, s.LeaderOn, s.change(op.NewPeer, op.NewChunkserver, AddLearner)
	case !successor.Voter && !state.MayVote(successor):
		return StepCatchUp, 0, Order{}
	case r.votes(op.OldPeer) && r.voters() == 2:
		return StepTakeOver, 0, Order{}
	}
	return StepAdd, 0, Order{}
}

// removeOld returns the step that removes the old peer of an operation. It has to be a learner, and all voters must be current
// and working.
func (s *CopysetState) removeOld(state *takeover.State, old *takeover.Replica) (string, layout.ChunkserverID, Order) {
	unsure := func(p *takeover.Replica) bool { return !state.Record.Has(p.Peer) || p.Report == nil }
	switch {
	case old.Voter:
		return StepTakeOver, 0, Order{}
	case state.OtherVoter(old, unsure) && !s.growing():
		return StepConfirm, 0, Order{}
	}
	p, _ := s.Record.Peer(old.Peer)
	return StepRemove, s.LeaderOn, s.change(p.ID, p.Chunkserver, RemoveMember)
}

// mayLead reports whether the rules for pairs let a peer become the leader.
func (s *CopysetState) mayLead(id layout.PeerID) bool {
	p, _ := s.Record.Peer(id)
	return s.Mode == ModeOrdinary || !s.Record.TakeoverOrdered() && s.stays(p)
}

// HandsOver reports whether the replica on a chunkserver that is about to stop still votes, and the other voter is going to take
// over.
func (s *CopysetState) HandsOver(cs layout.ChunkserverID) bool {
	r := s.Record
	p, _ := r.On(cs)
	survives := r.TakeoverOrdered() && r.Pair.Has(p.ID)
	if s.Mode != ModePair || s.Pair.Shutdown || s.Pair.Salvaging || !r.votes(p.ID) || survives {
		return false
	}
	state := s.evidence()
	return (r.TakeoverOrdered() || state.MayLoseVote(s.replica(p))) &&
		state.OtherVoter(s.replica(p), func(q *takeover.Replica) bool { return q.Report != nil && !q.Stopping })
}

// ChangesVoters reports whether a takeover, a return or a confirmation is under way or likely, so that heartbeats should be
// frequent.
func (s *CopysetState) ChangesVoters() bool {
	r := s.Record
	switch {
	case s.Mode != ModePair:
		return false
	case r.Pair == nil || r.Pair.Ordered:
		return true
	}

	state := s.takeoverState()
	troubled := func(member Peer) bool {
		p := state.Replica(member.ID)
		planned := state.Leaves(p) && !state.OtherVoter(p, state.Leaves)
		return p.Voter && (s.Pair.Waiting || planned || p.Dead || p.Report == nil && s.Pair.InUse && s.Leader == nil || p.Stalled)
	}
	if r.voters() == 2 && len(r.Pair.Current) > 0 && slices.ContainsFunc(r.Peers, troubled) {
		return true
	}

	returns := func(member Peer) bool {
		p := state.Replica(member.ID)
		return s.awaits(member) && p.Report != nil && !state.Leaves(p) && !state.Rests(p)
	}
	return s.Leader != nil && (len(r.Pair.Current) < r.voters() || slices.ContainsFunc(r.Peers, returns))
}
