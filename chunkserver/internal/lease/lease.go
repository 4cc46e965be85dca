// Package lease computes a raft leader's read lease: how long its followers' acknowledgements make local reads safe.
//
// A leader stamps each MsgApp and MsgHeartbeat with its monotonic clock when it sends it. A follower echoes the newest
// stamp that raft has accepted from its leader, so its election timer was reset after that stamp was made. With
// CheckQuorum, it then promises to grant no vote for ElectionTicks ticks of its own clock, the first of which may come
// immediately:
//
//	leader    stamp s ──────────┐         ┌── echo s              lease until s + (ElectionTicks−1) ticks − drift
//	follower             reset 0 ├ tick ├ tick …                  no vote before (ElectionTicks−1) whole ticks
//
// The lease starts at the stamp that a quorum of the voters has echoed. The leader counts with its current time.
//
// The promise holds as long as raft remembers the leader. Raft forgets it in five cases:
//
//   - The election timeout expires, and the promise with it.
//   - A leader of a higher term is heard from. The quorum that elected it overlaps every quorum that acknowledged the
//     old leader, and the promise of the common peer had expired.
//   - A vote request of a leadership transfer arrives. The transferring leader has already given up its lease.
//   - Raft is told to forget the leader (package quiesce, I4).
//   - A response with a higher term arrives. It may be stale, such as a vote rejected before the leader was heard from
//     again, and ends no promise. A follower that has a leader must therefore not be given responses. It needs none: a
//     peer stuck in a higher term responds to the leader directly, which then steps down.
//
// The caller must rule out the other events that could end a term early: making up missed ticks, a restarted peer
// voting immediately despite an earlier promise, and a campaign ordered while the promise holds. A new leader serves
// reads once it has applied an entry of its term. The lease's expiry is published, so a process that was suspended sees
// from its own clock that the lease has expired. Readers check it before and after the read.
package lease

import (
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Stamp is a reading of a leader's monotonic clock in nanoseconds, or 0 for none. Only the leader that made it can
// compare it with a time. It is part of the wire format.
type Stamp = uint64

// At returns the stamp for now, which must not be 0.
func At(now time.Duration) Stamp { return Stamp(now) }

// Length returns how long a lease lasts from the stamp that a quorum has echoed, if clock rates differ by at most
// driftPercent.
func Length(tick time.Duration, electionTicks, driftPercent int) time.Duration {
	return tick * time.Duration(electionTicks-1) * time.Duration(100-driftPercent) / 100
}

// Acks holds the stamps that followers have echoed in a leader's term. The zero value is ready for a new term. It is
// not safe for concurrent use.
type Acks struct{ newest map[layout.PeerID]Stamp }

// Reset clears the state for a new term.
func (a *Acks) Reset() { a.newest = nil }

// Forget discards a peer's acknowledgements.
func (a *Acks) Forget(p layout.PeerID) { delete(a.newest, p) }

// Note records a stamp that a peer echoed in this term. It ignores a stamp in the future, which cannot have been made
// here.
func (a *Acks) Note(from layout.PeerID, s Stamp, now time.Duration) {
	if s > At(now) || s <= a.newest[from] {
		return
	}
	if a.newest == nil {
		a.newest = map[layout.PeerID]Stamp{}
	}
	a.newest[from] = s
}

// Of returns the newest stamp that a peer has echoed.
func (a *Acks) Of(p layout.PeerID) Stamp { return a.newest[p] }

// Within reports whether a peer has echoed a stamp no older than d.
func (a *Acks) Within(p layout.PeerID, d, now time.Duration) bool {
	s := a.newest[p]
	return s != 0 && now-time.Duration(s) <= d
}

// End returns when the lease of self expires, on its own clock, or 0 if it has none. quorum returns the value that a
// quorum of the voters has reached.
func (a *Acks) End(self layout.PeerID, now, length time.Duration, quorum func(func(layout.PeerID) uint64) uint64) time.Duration {
	from := quorum(func(p layout.PeerID) uint64 {
		if p == self {
			return At(now)
		}
		return a.newest[p]
	})
	if from == 0 {
		return 0
	}
	return time.Duration(from) + length
}

// received is a stamp with the term and the leader that it came from.
type received struct {
	term uint64
	from layout.PeerID
	at   Stamp
}

// newer replaces r with t if t is from a later term, or is a later stamp from the same leader.
func (r *received) newer(t received) {
	laterStamp := t.term == r.term && t.from == r.from && t.at > r.at
	if t.at != 0 && (t.term > r.term || laterStamp) {
		*r = t
	}
}

// Echo holds the stamp that a follower echoes. The zero value has none. It is not safe for concurrent use.
type Echo struct {
	newest  received // of the leader that raft follows
	arrived received // the newest since Settle
}

// Arrive records the stamp of a leader's message that is about to be passed to raft.
func (e *Echo) Arrive(term uint64, from layout.PeerID, s Stamp) {
	e.arrived.newer(received{term, from, s})
}

// Settle makes the arrived stamp the one to echo, if raft follows the leader that sent it. leader is 0 if raft follows
// none.
func (e *Echo) Settle(term uint64, leader layout.PeerID) {
	if a := e.arrived; a.term == term && a.from == leader && leader != 0 {
		e.newest.newer(a)
	}
	e.arrived = received{}
}

// To returns the stamp to echo to a leader.
func (e *Echo) To(term uint64, leader layout.PeerID) Stamp {
	if n := e.newest; n.term == term && n.from == leader {
		return n.at
	}
	return 0
}
