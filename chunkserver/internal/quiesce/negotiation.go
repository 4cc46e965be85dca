package quiesce

import (
	"github.com/ashlar-storage/ashlar/chunkserver/internal/lease"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// PeerState is the state of a peer's raft node and replica.
type PeerState struct {
	Term uint64
	// Leader is the leader's peer, 0 if that is not known.
	Leader layout.PeerID
	// Last, Commit and Applied are log indexes.
	Last, Commit, Applied uint64
	// Busy is set during work that the indexes do not show: appends, raft snapshots, leadership transfers, membership
	// changes and repairs. It is also set for a leader with bad links, which needs its ticks to step down.
	Busy bool
}

// idle reports whether the peer has nothing to do.
func (s *PeerState) idle() bool { return !s.Busy && s.Commit == s.Last && s.Applied == s.Last }

// Request is a leader's request that a follower quiesce. The zero value is no request.
type Request struct {
	From        layout.PeerID
	Incarnation Incarnation
	// Term and Index are those of the leader, which has committed and applied all of its log.
	Term, Index uint64
}

// Matches reports whether a follower in state s agrees to the request.
func (a *Request) Matches(s *PeerState) bool {
	return a.Incarnation != 0 && s.idle() && s.Leader == a.From && s.Term == a.Term && s.Last == a.Index
}

// Negotiation tracks a leader's progress towards quiescing its group. The zero value describes a group that was just
// active. It is not safe for concurrent use.
type Negotiation struct {
	idle   int // ticks without work
	ticks  int // ticks since the request began; 0 if there is none
	since  lease.Stamp
	index  uint64
	agreed map[layout.PeerID]bool
}

// Touch records activity, which restarts the idle count.
func (a *Negotiation) Touch() { *a = Negotiation{} }

// Tick advances by one tick. It returns true once the group has been idle for quietTicks, so that Begin may be called.
// If not all followers agree within askTicks, the negotiation starts over.
func (a *Negotiation) Tick(quietTicks, askTicks int) (due bool) {
	if a.ticks > 0 {
		a.ticks++
		if a.ticks > askTicks {
			a.Touch()
		}
		return false
	}
	a.idle++
	return a.idle >= quietTicks
}

// Begin starts the request if the leader is idle and matched is set, meaning that all members have its whole log.
func (a *Negotiation) Begin(s *PeerState, matched bool, now lease.Stamp) bool {
	if !s.idle() || !matched {
		return false
	}
	*a = Negotiation{ticks: 1, since: now, index: s.Last, agreed: map[layout.PeerID]bool{}}
	return true
}

// Asks reports whether a request is in progress, and for which index.
func (a *Negotiation) Asks() (index uint64, ok bool) { return a.index, a.ticks > 0 }

// Agree records a peer's agreement, which echoed the given stamp. A stamp older than the request belongs to an earlier
// request and is ignored.
func (a *Negotiation) Agree(p layout.PeerID, answered lease.Stamp) {
	if a.ticks > 0 && answered >= a.since {
		a.agreed[p] = true
	}
}

// All reports whether the leader may quiesce: all other members have agreed, and it is still idle.
func (a *Negotiation) All(s *PeerState, self layout.PeerID, members map[layout.PeerID]layout.ChunkserverID) bool {
	if a.ticks == 0 || !s.idle() || s.Last != a.index {
		return false
	}
	for p := range members {
		if p != self && !a.agreed[p] {
			return false
		}
	}
	return true
}
