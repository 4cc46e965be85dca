package raftnode

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// A vote counts only once it is synced, and raft discards the votes of an election that has timed out. With syncs longer
// than the election timeout, no leader would ever be elected. So a peer without a leader withholds its ticks from raft:
//
//   - while it has appends in flight, behind which its own votes wait;
//   - after its vote is durable, for as long again as that took, because the other disks may be as slow;
//   - after votes came too late, for twice their delay in its next election, because the other disks are slower.
//
// On fast disks no tick is withheld. Fewer ticks never shorten a promise to a leader, so the lease is not affected.

// voteWaitMax limits the wait for other disks, which delays the next election if a vote was lost.
const voteWaitMax = 15 * time.Second

// ballot is a peer's last vote, for itself or another peer. Only the node's worker uses it.
type ballot struct {
	// term and cast are the vote's term, and when the log writer got it. syncing is set until the vote is durable.
	term    uint64
	cast    time.Duration
	syncing bool
	// lastTerm and lastCast are those of the vote before it, whose responses may still arrive.
	lastTerm uint64
	lastCast time.Duration
	// until is when the wait for the other disks ends.
	until time.Duration
	// delay is the longest time that another peer's vote has taken since there was a leader.
	delay time.Duration
}

// vote records that the peer has voted in a term.
func (b *ballot) vote(term uint64, now time.Duration) {
	b.lastTerm, b.lastCast = b.term, b.cast
	b.term, b.cast, b.syncing = term, now, true
	b.until = now + min(2*b.delay, voteWaitMax)
}

// receive records a response to the peer's request for votes.
func (b *ballot) receive(m *raftpb.Message, now time.Duration) {
	switch term := m.GetTerm(); {
	case term == b.term:
		b.delay = max(b.delay, now-b.cast)
	case term == b.lastTerm && term != 0:
		b.delay = max(b.delay, now-b.lastCast)
	}
}

// withholdsTick reports whether a peer without a leader is waiting for a disk.
func (b *ballot) withholdsTick(appending bool, now time.Duration) bool {
	b.syncing = b.syncing && appending
	if b.syncing {
		b.until = max(b.until, now+min(now-b.cast, voteWaitMax))
	}
	return appending || now < b.until
}
