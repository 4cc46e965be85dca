package raftnode

import (
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A follower has missed the entries that were committed before they were sent to it. All copysets of its disk may have
// missed some, so each message of them needs a share of the window to that chunkserver. Most are only on the disk, for which
// the worker must not wait. Raft gets no entries until they are ready, and asks again whenever the follower responds.
//
//	raft ── Entries ──► none ──► window ──evRead──► logReader ──evRead──► heartbeat ──► response
//	     ── Entries ──► one message's worth, and the next read starts     acknowledged ──► the share is released
//
// The worker itself reads only the last Config.MessageBytes of uncommitted entries, and those that a logReader could not read.

// silenceMax is how long a follower that does not respond keeps its share from the other copysets of its disk, and
// how long a leader counts on it before it claims another's margin.
const silenceMax = 5 * time.Second

// readStage is how far a logRead has come.
type readStage uint8

const (
	readQueued   readStage = iota // it waits for the window
	readAdmitted                  // it has a share
	readStarted                   // a logReader owns it
	readReady                     // it has entries
	readFailed                    // the first entry cannot be read, and the share is released
)

// logRead is one message of missed entries for a follower. It has been sent once the follower's next index is above lo.
type logRead struct {
	n      *Node
	to     layout.PeerID
	term   uint64
	lo, hi uint64 // hi is lowered to the end of the message when that is known
	stage  readStage
	// admitted is when it got its share.
	admitted time.Duration

	window  *window
	share   share
	urgency atomic.Int32

	// entries is set by the logReader.
	entries []*raftpb.Entry
}

// catchUps is a leader's state for the followers that have missed entries.
type catchUps struct {
	missed   []*logRead
	refusals map[layout.PeerID]refusal
	// probeDue is set if a follower has prompted a probe in this round.
	probeDue bool
}

// promptsProbe reports whether raft follows a response with a probe. A probe looks like a message that carries only the
// commit index, but must not be deferred: the next heartbeat could replace it, again and again.
func (n *Node) promptsProbe(m *raftpb.Message) bool {
	if m.GetType() != raftpb.MsgHeartbeatResp {
		return m.GetReject()
	}
	pr := n.progressOf(layout.PeerID(m.GetFrom()), m.GetTerm())
	return pr.Next > 0 && pr.State == tracker.StateProbe
}

// followerEntries returns the entries from lo on for a follower, possibly none. It returns false if the caller should read them.
//
// Raft does not say which follower it means. If several are at lo, all may get the entries, and the share of one covers them.
func (n *Node) followerEntries(lo, hi, size uint64) (entries []*raftpb.Entry, ok bool, err error) {
	to := n.replicatingAt(lo)
	if to == 0 { // a probe carries no entries, because raft repeats it with every heartbeat
		return nil, true, nil
	}
	if lo > n.commit { // these are not missed, and the limits of proposals cover them
		if n.log.BytesAfter(lo-1) <= int64(n.w.all.cfg.MessageBytes) {
			return nil, false, nil
		}
		if entries = n.log.Cached(lo, hi, size); len(entries) > 0 {
			return entries, true, nil
		}
	}
	switch refused := n.refusals[to]; {
	case refused.final && lo <= n.replica.Applied():
		return nil, true, raft.ErrCompacted
	case n.w.now < refused.retryAt:
		return nil, true, nil
	}

	r := n.readAt(to, lo, hi)
	if r == nil {
		return nil, true, nil
	}
	switch r.stage {
	case readQueued, readStarted:
	case readFailed:
		return nil, false, nil
	case readAdmitted:
		if entries = n.log.Cached(lo, hi, size); len(entries) == 0 {
			n.startRead(r)
		}
	case readReady:
		entries = r.entries
	}
	if len(entries) == 0 {
		return nil, true, nil
	}

	r.hi = lo + uint64(len(entries))
	postAdmitted(r.window.resize(r, Payload(entries), n.w.now))
	if r.hi < hi && r.hi <= n.commit {
		n.readAt(to, r.hi, hi)
	}
	return entries, true, nil
}

// replicatingAt returns a follower whose next entry is index, and that is not being probed, or 0. It prefers one that can
// take the entry.
func (n *Node) replicatingAt(index uint64) (found layout.PeerID) {
	n.raw.WithProgress(func(id uint64, _ raft.ProgressType, pr progress) {
		p := layout.PeerID(id)
		if p == n.peer || pr.Next != index || pr.State != tracker.StateReplicate {
			return
		}
		if _, refused := n.refusals[p]; found == 0 || !refused && pr.RecentActive {
			found = p
		}
	})
	return found
}

// readAt returns the read for a follower that begins at lo. It creates one, unless the follower does not respond.
func (n *Node) readAt(to layout.PeerID, lo, hi uint64) *logRead {
	if at := slices.IndexFunc(n.missed, func(r *logRead) bool { return r.to == to && r.lo == lo }); at >= 0 {
		return n.missed[at]
	}
	if pr := n.progressOf(to, n.term); !n.responds(to, &pr) {
		return nil
	}

	a := n.w.all
	r := &logRead{n: n, to: to, term: n.term, lo: lo, hi: hi}
	r.window = a.windowTo(n.members.Chunkservers[to])
	r.urgency.Store(int32(n.urgency(lo)))
	n.missed = append(n.missed, r)
	if r.window.acquire(r, min(n.log.BytesAfter(lo-1), int64(a.cfg.MessageBytes)), n.w.now) {
		n.admit(r)
	}
	return r
}

// responds reports whether a follower has responded lately, however long the round trip was.
func (n *Node) responds(p layout.PeerID, pr *progress) bool { return pr.RecentActive || n.reachable(p) }

// admit continues a read that has got its share.
func (n *Node) admit(r *logRead) {
	r.stage = readAdmitted
	r.admitted = n.w.now
	if len(n.log.Cached(r.lo, r.lo+1, 0)) == 0 {
		n.startRead(r)
	}
}

func (n *Node) startRead(r *logRead) {
	r.stage = readStarted
	if urgency(r.urgency.Load()) == spareFollower {
		n.w.all.paced.post(r)
		return
	}
	n.w.all.prompt.post(r)
}

// continueRead handles a read that has come back from its window or its logReader. One that is no longer listed has
// released its share.
func (n *Node) continueRead(r *logRead) {
	switch {
	case !slices.Contains(n.missed, r):
		return
	case r.stage == readQueued:
		n.admit(r)
	case len(r.entries) > 0:
		r.stage = readReady
	default:
		r.stage = readFailed
		n.release(r, false) // the raft snapshot may have to wait
	}
	if r.stage != readStarted {
		n.beat() // so that raft asks again
	}
}

func (n *Node) release(r *logRead, acknowledged bool) {
	postAdmitted(r.window.release(r, acknowledged, n.w.now))
}

// postAdmitted returns reads that have got a share to their workers.
func postAdmitted(reads []*logRead) {
	for _, r := range reads {
		r.n.w.post(event{n: r.n, kind: evRead, read: r})
	}
}

// urgency returns that of a follower that lacks the entry at index.
func (n *Node) urgency(index uint64) urgency {
	switch waiting, _ := n.proposals.Waiting(); {
	case n.commitsWithout(index):
		return spareFollower
	case waiting > 0, n.appliedTerm != n.term && n.readRefused.Load(): // a new leader serves reads after its first commit
		return awaitedFollower
	}
	return neededFollower
}

// commitsWithout reports whether a majority of the voters responds and has the entry at index. Hosts then do not wait for
// a follower that lacks it.
func (n *Node) commitsWithout(index uint64) bool { return n.majorityHas(index, n.reachable) }

// majorityHas reports whether a majority of the voters has the entry at index. Only followers that are present count.
func (n *Node) majorityHas(index uint64, present func(layout.PeerID) bool) bool {
	voters := 0
	ahead := 0
	n.raw.WithProgress(func(id uint64, _ raft.ProgressType, pr progress) {
		p := layout.PeerID(id)
		if !n.members.Voter(p) {
			return
		}
		voters++
		if p == n.peer || pr.Match >= index && present(p) {
			ahead++
		}
	})
	return 2*ahead > voters
}

// reviewCatchUps follows raft's progress after a Ready.
func (w *worker) reviewCatchUps(n *Node) {
	if n.probeDue && !n.dead {
		w.flushCommits(n)
	}
	n.probeDue = false
	if len(n.missed) == 0 && len(n.refusals) == 0 {
		return
	}

	n.missed = slices.DeleteFunc(n.missed, func(r *logRead) bool {
		pr := n.progressOf(r.to, r.term)
		if n.stillNeeds(r, &pr) {
			return false
		}
		n.release(r, pr.Match >= r.lo)
		return true
	})
	n.dropEndedRefusals()
}

// stillNeeds reports whether a read is on its way to its follower, and updates it if so.
func (n *Node) stillNeeds(r *logRead, pr *progress) bool {
	hasShare := r.stage != readQueued && r.stage != readFailed
	switch {
	case pr.State != tracker.StateReplicate || pr.Next < r.lo:
		return false
	case hasShare && n.w.now-r.admitted > silenceMax && !n.responds(r.to, pr):
		return false
	case pr.Next == r.lo:
		postAdmitted(r.window.setUrgency(r, n.urgency(r.lo), n.w.now))
		first, err := n.log.FirstIndex()
		return err == nil && first <= r.lo
	case !hasShare || r.stage == readStarted: // raft has got the entries in another way
		return false
	}
	r.stage = readAdmitted
	r.entries = nil
	return pr.Match+1 < min(r.hi, pr.Next)
}

// progressOf returns a follower's progress if the node leads in term, or else the zero value.
func (n *Node) progressOf(p layout.PeerID, term uint64) (found progress) {
	if n.dead || n.state != raft.StateLeader || n.term != term {
		return found
	}
	n.raw.WithProgress(func(id uint64, _ raft.ProgressType, pr progress) {
		if id == uint64(p) {
			found = pr
		}
	})
	return found
}
