package placement

import (
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A replacement moves one member of a copyset from an old peer to a new one. Its current step follows from the reports
// alone, so a newly active metaserver continues where the previous one stopped:
//
//	create    the new peer's replica does not exist yet                       CreatePeer{join} to its chunkserver
//	learn     it is not a member                                              AddLearner to the leader
//	catch up  it is a learner and lacks entries                               nothing: the leader sends them
//	transfer  the old peer is the leader                                      TransferLeader to the leader
//	promote   it is a learner and has caught up                               joint Promote new, Remove old to the leader
//	done      it is a voter and the old peer is not a member                  the old peer goes to Removed
//
// If both peers are on the same chunkserver (its disk lost the copyset, and no other zone is free), the old peer is
// removed first, because a chunkserver holds at most one replica of a copyset:
//
//	transfer → remove → clear (RemoveReplica) → create → learn → catch up → promote
//
// The only voter of a copyset has no other to transfer leadership to, so its successor is promoted first:
//
//	create → learn → catch up → promote → transfer → remove
//
// An operation that adds a replica ends with promote. One that removes a replica has only transfer and remove.
//
// A replacement that cannot continue is aborted (loads.stuck): its learner is removed, and another replacement may
// start. If the old peer has already left, aborting would permanently cost the copyset a voter, so another new peer is
// substituted as soon as a chunkserver can take it. A new peer that is already a voter is never removed this way. A
// learner that belongs to no replacement is.
//
// Replicas are only removed explicitly: RemoveReplica goes to the peers in Removed, never to one that is merely
// unknown, and not before all voters durably know of the removal (CopysetState.needs). A peer gets there through a
// completed change, or if the leader's report proves that it is a former one (Copyset.Supersedes). Its chunkserver
// still keeps the replica until a voter confirms that it needs none of its blocks.

// Action is the kind of an Order.
type Action uint8

// The actions.
const (
	// ActionCreate creates a replica that starts with the membership in Peers.
	ActionCreate Action = iota + 1
	// ActionJoin creates an empty replica that waits to be added.
	ActionJoin
	// ActionChange asks the leader for a membership change; more than one entry in Changes is a joint change.
	ActionChange
	// ActionRemove deletes the replica of a former peer.
	ActionRemove
	// ActionTransfer asks the leader to transfer leadership to Peer.
	ActionTransfer
	// ActionDistrust stops Peer's replica, which differs from a majority.
	ActionDistrust
	// ActionTakeOver makes Peer the only voter. Number is that of the takeover.
	ActionTakeOver
	// ActionConfirm asks the leader to commit the token in Number, if the membership still has the version in Replaces.
	ActionConfirm
)

// MemberAction is one part of a membership change.
type MemberAction uint8

// The membership changes.
const (
	AddLearner MemberAction = iota + 1
	Promote
	RemoveMember
)

// MemberChange is one part of a membership change.
type MemberChange struct {
	Peer        layout.PeerID
	Chunkserver layout.ChunkserverID
	Action      MemberAction
}

// Order asks a chunkserver to perform one step for one copyset. It is idempotent.
type Order struct {
	Copyset layout.CopysetID
	Action  Action
	// Peer is the peer to create, remove or make leader.
	Peer layout.PeerID
	// Peers is the membership, for ActionCreate, ActionJoin and ActionRemove. A removal without it is part of a salvage.
	Peers []Peer
	// Replaces is the ConfVersion from which Changes start.
	Replaces uint64
	Changes  []MemberChange
	// Number is for ActionTakeOver and ActionConfirm.
	Number uint64
	// Index, Format and Sum are the digest of the replica, for ActionDistrust.
	Index  uint64
	Format uint32
	Sum    [16]byte
}

// catchUpMax is the number of entries by which a member may be behind when the quorum starts to depend on it.
const catchUpMax = 256

// The steps of an operation; see the top of this file.
const (
	StepWait     = "wait for a leader and for enough replicas that are up to date"
	StepTransfer = "move the leader away"
	StepRemove   = "remove the old peer"
	StepClear    = "give back the old replica"
	StepCreate   = "create the new replica"
	StepLearn    = "add the new peer as a learner"
	StepCatchUp  = "copy the data"
	StepPromote  = "promote the new peer and remove the old one"
	StepAdd      = "promote the new peer"
	StepTakeBack = "take the new peer back"
)

// Step returns the name of the operation's current step, or "" if there is no operation. It also returns the step's
// order and the chunkserver to send it to, which is 0 if the step only waits.
func Step(s *CopysetState) (string, layout.ChunkserverID, Order) {
	switch s.Mode {
	case ModeOrdinary:
		return s.stepOrdinary()
	case ModePair:
		return s.stepPair()
	}
	return s.stepWaiting()
}

// stepOrdinary is Step for an ordinary copyset.
func (s *CopysetState) stepOrdinary() (string, layout.ChunkserverID, Order) {
	l := s.Leader
	change := func(changes ...MemberChange) Order {
		return Order{Copyset: s.Record.ID, Action: ActionChange, Replaces: l.ConfVersion, Changes: changes}
	}
	if m, ok := s.unwanted(); ok {
		return StepTakeBack, s.LeaderOn, change(MemberChange{m.ID, m.Chunkserver, RemoveMember})
	}
	op := s.Record.Op
	switch {
	case op == nil:
		return "", 0, Order{}
	case l == nil:
		return StepWait, 0, Order{}
	}
	neu, member := l.Member(op.NewPeer)
	_, old := l.Member(op.OldPeer)
	removeOld := MemberChange{op.OldPeer, op.OldChunkserver, RemoveMember}
	promote := MemberChange{op.NewPeer, op.NewChunkserver, Promote}
	switch {
	case op.NewPeer == 0 && (op.Abort || !old):
		// Advance ends the operation.
		return StepRemove, 0, Order{}
	case op.NewPeer == 0 && !s.expendable(op.OldPeer):
		return StepWait, 0, Order{}
	case op.NewPeer == 0:
		return s.leave(op, StepRemove, change(removeOld))
	case op.Abort && !member:
		// Advance ends the operation.
		return StepTakeBack, 0, Order{}
	case op.Same() && old && !s.spare(op.OldPeer):
		return StepWait, 0, Order{}
	case op.Same() && old:
		return s.leave(op, StepRemove, change(removeOld))
	case !member && s.hasOther(op.NewChunkserver, op.NewPeer):
		// The order comes from Removed.
		return StepClear, 0, Order{}
	case !member && !s.has(op.NewChunkserver, op.NewPeer):
		return StepCreate, op.NewChunkserver, Order{Copyset: s.Record.ID, Action: ActionJoin, Peer: op.NewPeer, Peers: s.Record.Peers}
	case !member:
		return StepLearn, s.LeaderOn, change(MemberChange{op.NewPeer, op.NewChunkserver, AddLearner})
	case neu.Role == Learner && !caughtUp(l, neu):
		return StepCatchUp, 0, Order{}
	case (neu.Role == Learner || old && l.voters() == 2) && !s.works(op.NewChunkserver, op.NewPeer):
		// The quorum may need the new voter from now on, or it would have the only copy.
		return StepWait, 0, Order{}
	case neu.Role == Learner && (op.OldPeer == 0 || old && l.voters() == 1):
		return StepAdd, s.LeaderOn, change(promote)
	case neu.Role == Learner && !old:
		return StepPromote, s.LeaderOn, change(promote)
	case neu.Role == Learner:
		return s.leave(op, StepPromote, change(promote, removeOld))
	case old:
		return s.leave(op, StepRemove, change(removeOld))
	}
	// Everything is done; Advance ends the operation when it adopts the membership.
	return StepPromote, 0, Order{}
}

// leave returns the order that removes the old peer or, if that peer is the leader, the order that first transfers
// leadership.
func (s *CopysetState) leave(op *Operation, step string, o Order) (string, layout.ChunkserverID, Order) {
	if s.Leader.Peer != op.OldPeer {
		return step, s.LeaderOn, o
	}
	best := Member{}
	for _, m := range s.Leader.Members {
		rep := s.Reports[m.Chunkserver]
		if m.ID != op.OldPeer && m.Role == Voter && rep != nil && rep.Peer == m.ID && rep.Error == "" && m.Match >= best.Match {
			best = m
		}
	}
	if best.ID == 0 {
		return StepWait, 0, Order{}
	}
	return StepTransfer, s.LeaderOn, Order{Copyset: s.Record.ID, Action: ActionTransfer, Peer: best.ID}
}

// spare reports whether the copyset stays available if a voter is removed before another is added: a majority of the
// other voters must be healthy and caught up.
func (s *CopysetState) spare(old layout.PeerID) bool {
	if s.Leader == nil {
		return false
	}
	others, ready := 0, 0
	for _, m := range s.Leader.Members {
		if m.ID == old || m.Role != Voter {
			continue
		}
		others++
		if rep := s.Reports[m.Chunkserver]; rep != nil && rep.Peer == m.ID && rep.Error == "" && caughtUp(s.Leader, m) {
			ready++
		}
	}
	return ready > others/2
}

// expendable reports whether a voter may be removed without a successor: the others are sufficient, and it is not a
// healthy one while an unhealthy one could go instead.
func (s *CopysetState) expendable(old layout.PeerID) bool {
	if !s.spare(old) {
		return false
	}
	m, _ := s.Leader.Member(old)
	unhealthy := func(m Member) bool { return m.Role == Voter && !s.works(m.Chunkserver, m.ID) }
	return unhealthy(m) || !slices.ContainsFunc(s.Leader.Members, unhealthy)
}

// voters returns the number of voters in a leader's report.
func (r *ReplicaReport) voters() (n int) {
	for _, m := range r.Members {
		if m.Role == Voter {
			n++
		}
	}
	return n
}

// hasOther reports whether a chunkserver has reported a replica of a peer other than p.
func (s *CopysetState) hasOther(cs layout.ChunkserverID, p layout.PeerID) bool {
	rep := s.Reports[cs]
	return rep != nil && rep.Peer != p
}

// has reports whether a chunkserver has reported the replica of peer p.
func (s *CopysetState) has(cs layout.ChunkserverID, p layout.PeerID) bool {
	rep := s.Reports[cs]
	return rep != nil && rep.Peer == p
}

// caughtUp reports whether a member has enough of the log to vote without delaying the others.
func caughtUp(l *ReplicaReport, m Member) bool {
	return m.Match > 0 && !m.NeedsSnapshot && l.SnapshotPeer != m.ID && m.Match+catchUpMax >= l.Commit
}

// Orders appends to dst the orders for chunkserver cs about copyset s. transfer is the peer that BalanceLeaders chose
// as leader, or 0. Its order is withheld until that peer can take over immediately.
func Orders(dst []Order, s *CopysetState, cs layout.ChunkserverID, transfer layout.PeerID) []Order {
	if s.Diverged() {
		return dst
	}
	r := s.Record
	if p, ok := r.On(cs); ok && !p.Seen && s.Reports[cs] == nil && r.founding() {
		dst = append(dst, Order{Copyset: r.ID, Action: ActionCreate, Peer: p.ID, Peers: r.Peers})
	}
	_, to, o := Step(s)
	if to == cs && o.Action != 0 {
		dst = append(dst, o)
	}
	var replaced layout.PeerID
	if r.Op != nil {
		replaced = r.Op.OldPeer
	}
	for _, p := range r.Removed {
		_, back := r.Peer(p.ID) // a learner that was added late
		if p.Chunkserver == cs && s.has(cs, p.ID) && !back && !s.needs(cs, replaced) {
			dst = append(dst, Order{Copyset: r.ID, Action: ActionRemove, Peer: p.ID, Peers: r.Peers})
		}
	}
	leads := s.Leader != nil && s.LeaderOn == cs
	if transfer != 0 && r.Op == nil && leads && s.Leader.Peer != transfer && s.Near(transfer) && s.mayLead(transfer) {
		dst = append(dst, Order{Copyset: r.ID, Action: ActionTransfer, Peer: transfer})
	}
	return dst
}

// StopDisproved appends the order to stop a replica that differs from the majority. The replica must still be running,
// and the copyset must keep a quorum without it. Otherwise the alarm stays until other replicas are back: the correct
// replica may be the one that is down, and an administrator can still choose.
func StopDisproved(out []Order, st *CopysetState, on layout.ChunkserverID, digests *DigestComparison) []Order {
	m, ok := st.Record.On(on)
	rep := st.Reports[on]
	d := digests.Disproved(m.ID)
	if !ok || d.Index == 0 || rep == nil || rep.Peer != m.ID || rep.Error != "" || !st.spare(m.ID) {
		return out
	}
	return append(out, Order{Copyset: st.Record.ID, Action: ActionDistrust, Peer: m.ID, Index: d.Index, Format: d.Format, Sum: d.Sum})
}
