package raftnode

import (
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A peer of a copyset with two replicas reports whether hosts use it, and its leader how long it has waited for a voter. The
// metaserver decides on takeovers from that; see package takeover. No safety depends on these times.
//
// The leader waits while it has no lease, which reads need, or while a voter lacks an entry. An entry that is queued behind others
// does not wait as long as that voter's chunkserver acknowledges those, in any copyset: a full link is no fault. A lossy one is, although it passes an
// entry now and then. So on a link that is not good and keeps delaying responses, waits without a break count as one.

const (
	// usedFor is how long after a host's request a copyset is in use.
	usedFor = time.Second
	// Heartbeats are frequent during a wait between these lengths, so that the metaserver sees how long it gets.
	hurryAfter, hurryMax = time.Second, 7 * time.Second
	// responseMax is the time after which the response to a heartbeat is late. A retransmission takes at least 200 ms.
	responseMax = 150 * time.Millisecond
	// breakMin is the shortest break between two waits that ends a series.
	breakMin = 400 * time.Millisecond
)

// waits is a node's part in that. Its times are on the workers' clock, and 0 is none.
type waits struct {
	// asked is when a host's request has last arrived, or has been seen waiting. since is the start of the leader's wait.
	asked, since atomic.Int64

	// Only the node's worker uses the rest. awaited is the last entry at the time awaitedSince, until it is committed.
	awaited                uint64
	awaitedSince, unleased time.Duration
	matches                map[layout.PeerID]uint64
}

// partners has what the leaders here have seen of each chunkserver, including this one.
type partners struct {
	mu sync.Mutex
	of map[layout.ChunkserverID]partner
}

type partner struct {
	// stored is when it has last stored entries.
	stored time.Duration
	// from and to are the last series of waits for it without a break, from its first late response on.
	from, to time.Duration
}

// sighting is the state of a member at a tick.
type sighting struct {
	// lacks is since when it has lacked an entry that needs its vote, or now. stored is set if it has stored others since the last tick.
	lacks  time.Duration
	stored bool
	// late is set if its responses are, which wait for no disk. impaired is set unless its link is good.
	late, impaired bool
}

// observe returns since when the leader has waited for a member, or now.
func (a *partners) observe(cs layout.ChunkserverID, s sighting, now time.Duration) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.of == nil {
		a.of = map[layout.ChunkserverID]partner{}
	}
	p := a.of[cs]
	if s.stored {
		p.stored = now
	}
	since := max(s.lacks, p.stored)
	if s.late || since < now {
		if since-p.to > breakMin {
			p.from = 0
		}
		p.to = now
	}
	if s.late && p.from == 0 {
		p.from = since
	}
	a.of[cs] = p

	if s.late && s.impaired {
		return min(since, p.from)
	}
	return since
}

// Asked records a request for which a host or an administrator waits, whether or not this peer can serve it.
func (n *Node) Asked() {
	a := n.w.all
	if now := a.now(); now-time.Duration(n.waits.asked.Load()) >= a.cfg.Tick {
		n.waits.asked.Store(int64(now))
	}
}

// Idle reports whether no such request has arrived in the last moment, and none waits.
func (n *Node) Idle() bool {
	asked := time.Duration(n.waits.asked.Load())
	return asked == 0 || n.w.all.now()-asked > usedFor
}

// Waited returns how long this leader of two voters has been waiting for one of them, or 0. If it steps down, the wait
// continues until there is a leader.
func (n *Node) Waited() time.Duration {
	since := time.Duration(n.waits.since.Load())
	if since == 0 || n.Quiet() {
		return 0
	}
	return max(n.w.all.now()-since, 0)
}

// measureWait is called with each tick.
func (n *Node) measureWait() {
	w, now := &n.waits, n.w.now
	if n.state != raft.StateLeader || !n.members.Pair.Active {
		w.awaited, w.unleased = 0, 0
		if n.lead != 0 {
			w.since.Store(0)
		}
		return
	}

	if n.LeaseEnd() > now {
		w.unleased = 0
	} else if w.unleased <= n.woke { // a quiesced leader has no lease
		w.unleased = now
	}
	stuck := w.awaited > n.commit
	if !stuck {
		w.awaited, w.awaitedSince = n.end.Last, now
	} else if !n.Idle() { // a write that waits is not sent again
		n.Asked()
	}

	since := n.entryWaitsSince()
	if w.unleased != 0 {
		since = min(since, w.unleased)
	}
	if since == now || len(n.members.Conf.GetVoters()) != 2 {
		since = 0
	}
	w.since.Store(int64(since))
	if d := now - since; since != 0 && d >= hurryAfter && d < hurryMax && !n.Idle() {
		n.notify()
	}
}

// entryWaitsSince records the members' progress, and returns since when the awaited entry has waited for a voter without any.
func (n *Node) entryWaitsSince() time.Duration {
	w, now, since := &n.waits, n.w.now, n.w.now
	cfg := n.w.all.cfg
	silenceMax := time.Duration(cfg.HeartbeatTicks)*cfg.Tick + responseMax
	late := now-n.woke > silenceMax && now-(n.LeaseEnd()-cfg.leaseLength()) > silenceMax
	if w.matches == nil {
		w.matches = map[layout.PeerID]uint64{}
	}
	n.raw.WithProgress(func(id uint64, _ raft.ProgressType, pr progress) {
		p := layout.PeerID(id)
		s := sighting{lacks: now, stored: pr.Match > w.matches[p], late: late && p != n.peer && !pr.IsLearner, impaired: n.link(p) != linkquality.Good}
		if !pr.IsLearner && pr.Match < w.awaited {
			s.lacks = w.awaitedSince
		}
		since = min(since, n.w.all.partners.observe(n.members.Chunkservers[p], s, now))
		w.matches[p] = pr.Match
	})
	return since
}
