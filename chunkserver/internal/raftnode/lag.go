package raftnode

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// This file connects a leader to the paces of its members (pace.go). Its ticks tell them how each member lags, and
// release the replies that have waited for them.

// replyDelayMax is the longest wait of a reply. Hosts usually abort a command after 30 s.
const replyDelayMax = 10 * time.Second

// memberLag is what a leader's last tick has found out about a member.
type memberLag struct {
	peer layout.PeerID
	pace *pace
	// match and commit are the member's and the leader's index. moved is when the member last gained or was level.
	match, commit uint64
	moved         time.Duration
	// paced is set if the writes count for its pace. backlog is then the size of the committed entries that it lacks, if some are older than a tick.
	paced   bool
	backlog int64
	// sent is the progress of its raft snapshot, in bytes. fromLog is set while it gets entries instead.
	sent    int64
	fromLog bool
	// mark is the commit index at the time marked, until the member reaches it. level is the last time whose commit index it has.
	mark          uint64
	marked, level time.Duration
	responds      bool
	// seen is false if raft no longer has the member.
	seen bool
}

// delayedReply is that of a committed write.
type delayedReply struct {
	proposal *Proposal
	reply    Reply
	turn     turn
	until    time.Duration
}

// delayedReplies is safe for concurrent use.
type delayedReplies struct {
	// pace is that of a member which limits the hosts, or nil. It changes only under mu.
	pace    atomic.Pointer[pace]
	mu      sync.Mutex
	waiting []delayedReply
}

// ExemptFromPace names the chunkservers that do not limit the hosts, however far they are behind.
func (a *Workers) ExemptFromPace(ids []uint64) {
	a.windows.mu.Lock()
	defer a.windows.mu.Unlock()
	for cs, w := range a.windows.to {
		w.pace.setExempt(slices.Contains(ids, uint64(cs)))
	}
}

// observeLags is a leader's tick.
func (n *Node) observeLags() {
	for i := range n.lags {
		n.lags[i].seen = false
	}

	var limiting *pace
	n.raw.WithProgress(func(id uint64, _ raft.ProgressType, pr progress) {
		if p := layout.PeerID(id); p != n.peer {
			l := n.lagOf(p, &pr)
			if n.observeLag(l, &pr) && l.paced {
				limiting = l.pace
			}
		}
	})

	n.lags = slices.DeleteFunc(n.lags, func(l memberLag) bool {
		if !l.seen {
			n.withdraw(&l)
		}
		return !l.seen
	})
	n.releaseReplies(limiting, turn.waits)
}

// lagOf returns a member's entry in n.lags, and adds it if there is none.
func (n *Node) lagOf(p layout.PeerID, pr *progress) *memberLag {
	at := slices.IndexFunc(n.lags, func(l memberLag) bool { return l.peer == p })
	if at < 0 {
		at = len(n.lags)
		to := n.w.all.windowTo(n.members.Chunkservers[p])
		n.lags = append(n.lags, memberLag{peer: p, pace: &to.pace, match: pr.Match, commit: n.commit, mark: n.commit, marked: n.w.now})
	}
	n.lags[at].seen = true
	return &n.lags[at]
}

// observeLag updates a member's entry and its pace, and reports whether that limits the hosts.
func (n *Node) observeLag(l *memberLag, pr *progress) bool {
	c := lagChange{written: n.bytesBetween(l.commit, n.commit)}
	if l.fromLog { // otherwise it has skipped entries
		c.taken = n.bytesBetween(l.match, pr.Match)
	}
	if l.paced {
		c.earned = c.taken
	}
	if l.backlog > 0 {
		c.caughtUp = c.taken
	}
	sent := int64(0)
	if t := n.images.Sending(); t != nil && t.Peer == l.peer {
		sent = t.Sent.Load()
	}
	c.taken += max(0, sent-l.sent)

	if pr.Match > l.match || pr.Match >= l.commit {
		l.moved = n.w.now
	}

	backlog := int64(0)
	l.fromLog = n.logReaches(pr)
	l.paced = l.fromLog && n.paces(l)
	if l.paced && pr.Match < l.commit && !n.needs(l.peer) { // otherwise hosts wait for it anyway
		backlog = n.bytesBetween(pr.Match, n.commit)
	}
	l.follow(pr.Match, n.commit, n.w.now)
	l.responds = n.responds(l.peer, pr)
	c.backlog = backlog - l.backlog
	l.match, l.commit, l.backlog = pr.Match, n.commit, backlog
	l.sent = sent
	return l.pace.observe(c, n.members.Pair.Active, n.w.now)
}

// follow updates the mark and the level.
func (l *memberLag) follow(match, commit uint64, now time.Duration) {
	if match < l.mark {
		return
	}
	l.level = l.marked
	if match >= commit {
		l.level = now
	}
	l.mark, l.marked = commit, now
}

// logReaches reports whether a member is known to need no raft snapshot.
func (n *Node) logReaches(pr *progress) bool {
	first, err := n.log.FirstIndex()
	return err == nil && pr.Match > 0 && pr.Match+1 >= first && pr.State != tracker.StateSnapshot
}

// paces reports whether the copyset's writes count for a member's pace. Slower hosts do not help one that cannot take
// entries. They do help if the copyset needs it, because those writes share the link with the catch-up of other copysets.
func (n *Node) paces(l *memberLag) bool {
	waitsForWindow := slices.ContainsFunc(n.missed, func(r *logRead) bool { return r.to == l.peer && r.stage == readQueued })
	takes := n.w.now-l.moved <= silenceMax || waitsForWindow
	return takes && !n.refusals[l.peer].final
}

// keepsUp reports whether a member responds, and lacks only the entries of the last moment. Their age is limited, not their
// size: the lags of all copysets of a disk then add up to a moment's writes.
func (n *Node) keepsUp(p layout.PeerID) bool {
	return n.quiet || slices.ContainsFunc(n.lags, func(l memberLag) bool {
		return l.peer == p && l.responds && l.level != 0 && n.w.now-l.level <= farBehind
	})
}

// needs reports whether the voters other than p that respond are no majority.
func (n *Node) needs(p layout.PeerID) bool {
	return n.members.Quorum(func(q layout.PeerID) uint64 {
		if q == n.peer || q != p && n.answers.Within(q, rateMemory, n.w.now) {
			return 1
		}
		return 0
	}) == 0
}

// bytesBetween returns the size of the entries after one index, up to another.
func (n *Node) bytesBetween(after, upto uint64) int64 {
	if upto <= after {
		return 0
	}
	return max(0, n.log.BytesAfter(after)-n.log.BytesAfter(upto))
}

// withdraw takes a member's backlog out of its pace.
func (n *Node) withdraw(l *memberLag) {
	l.pace.observe(lagChange{backlog: -l.backlog}, n.members.Pair.Active, n.w.now)
}

// forgetLags is for a node that no longer ticks as a leader. It releases all replies.
func (n *Node) forgetLags() {
	for i := range n.lags {
		n.withdraw(&n.lags[i])
	}
	n.lags = n.lags[:0]
	n.releaseAllReplies()
}

func (n *Node) releaseAllReplies() { n.releaseReplies(nil, func(turn) bool { return false }) }

// delayReply reports whether the reply to an applied command has to wait, and keeps it if so. Any goroutine may call it.
func (n *Node) delayReply(p *Proposal, r Reply) bool {
	d := &n.replies
	if p.volume == 0 || d.pace.Load() == nil {
		return false
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	limiting := d.pace.Load()
	if limiting == nil {
		return false
	}
	t, waits := limiting.charge(p.volume, p.size)
	if waits {
		d.waiting = append(d.waiting, delayedReply{proposal: p, reply: r, turn: t, until: n.w.all.now() + replyDelayMax})
	}
	return waits
}

// releaseReplies sends the replies that wait no longer, and sets the pace of further ones, which may be nil.
func (n *Node) releaseReplies(limiting *pace, waits func(turn) bool) {
	d := &n.replies
	now := n.w.all.now()
	var released []delayedReply

	d.mu.Lock()
	d.pace.Store(limiting)
	d.waiting = slices.DeleteFunc(d.waiting, func(r delayedReply) bool {
		if now >= r.until {
			r.turn.forgive()
		}
		due := !waits(r.turn)
		if due {
			released = append(released, r)
		}
		return due
	})
	d.mu.Unlock()

	for _, r := range released {
		n.proposals.Finish(r.proposal, r.reply)
	}
}
