package raftnode

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/lease"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/quiesce"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// This file connects raft to package quiesce, which has the rules and invariants for quiescing and waking groups.

// quiescence is the state of a node that is quiescing or quiesced. Only the node's worker uses it.
type quiescence struct {
	n          *Node
	quiet      bool
	asking     quiesce.Negotiation // leader
	ask        quiesce.Request     // follower: the request received in this round
	askTerm    uint64              // the latest term in which this peer may have asked others to quiesce, or 0
	woke       time.Duration       // when it last woke, 0: never
	calling    bool                // follower: it woke and has not heard its leader since
	campaignIn int                 // ticks
}

// Quiet reports whether the node is quiesced.
func (p *published) Quiet() bool { return p.period.Load()%2 == 1 }

// Period counts the node's quiesces and wake-ups. It is odd while the node is quiesced.
func (p *published) Period() uint64 { return p.period.Load() }

// Rouse reports that a chunkserver's process was replaced or lost. It affects a node that is quiesced or whose leader
// is there.
func (n *Node) Rouse(cs layout.ChunkserverID) {
	if n.Quiet() || layout.ChunkserverID(n.leader.Load()) == cs {
		n.w.post(event{n: n, kind: evRouse, from: cs})
	}
}

// peerState returns the group's state for package quiesce.
func (q *quiescence) peerState() *quiesce.PeerState {
	n := q.n
	w := q.n.w
	last, err := n.log.LastIndex()
	proposed, _ := n.proposals.Waiting()
	busy := err != nil || n.dead || n.image != nil || n.installing || w.now < n.quarantine || n.transferTicks > 0 ||
		n.members.Joint() || n.appending.Load() > 0 || proposed > 0 || n.images.Sending() != nil ||
		n.replica.Blocked() || n.raw.HasReady() || n.leadsOverBadLinks()
	return &quiesce.PeerState{Term: n.term, Leader: n.lead, Last: last, Commit: n.commit, Applied: n.replica.Applied(), Busy: busy}
}

// idle counts a leader's idle ticks. After enough of them, the leader asks its followers to quiesce.
func (q *quiescence) idle() {
	n := q.n
	w := q.n.w
	cfg := w.all.cfg
	if q.calling && n.ticks%cfg.HeartbeatTicks == 0 {
		q.call()
	}
	if n.state != raft.StateLeader || cfg.QuietTicks == 0 {
		return
	}
	if n.used.Swap(false) {
		q.asking.Touch()
	}
	if !q.asking.Tick(cfg.QuietTicks, cfg.ElectionTicks) || n.appliedTerm != n.term {
		return
	}
	matched := true
	n.raw.WithProgress(func(_ uint64, _ raft.ProgressType, pr progress) {
		matched = matched && pr.Match == n.commit && pr.State != tracker.StateSnapshot
	})
	if q.asking.Begin(q.peerState(), matched, lease.At(w.now)) {
		q.askTerm = n.term
	}
}

// askWith attaches the leader's quiesce request, if any, to a heartbeat.
func (q *quiescence) askWith(m *raftpb.Message) quiesce.Incarnation {
	w := q.n.w
	index, ok := q.asking.Asks()
	if !ok || m.GetType() != raftpb.MsgHeartbeat {
		return 0
	}
	m.Index = &index // raft does not use it
	return w.all.liveness.Own()
}

// asked records a leader's quiesce request. Once the leader has been heard from, the follower stops calling it: raft's
// response, which carries no agreement, wakes it.
func (q *quiescence) asked(ev *event) {
	n := q.n
	m := ev.msg
	q.calling = q.calling && m.GetTerm() < n.term
	if ev.quiet != 0 && m.GetType() == raftpb.MsgHeartbeat {
		q.ask = quiesce.Request{From: layout.PeerID(m.GetFrom()), Incarnation: ev.quiet, Term: m.GetTerm(), Index: m.GetIndex()}
	}
}

// agrees reports whether this follower accepts the request to quiesce (I2).
func (q *quiescence) agrees() bool {
	n := q.n
	w := q.n.w
	return q.ask.Incarnation != 0 && n.state == raft.StateFollower && q.ask.Matches(q.peerState()) &&
		w.all.liveness.Trust(n.members.Chunkservers[n.lead], q.ask.Incarnation)
}

// agree sends the agreeing response and quiesces the node.
func (q *quiescence) agree(m *raftpb.Message) {
	n := q.n
	w := q.n.w
	if to := n.locate(m); to != 0 {
		w.queue(to, Message{Copyset: n.id, Raft: m, Stamp: n.stampFor(m), Quiet: q.ask.Incarnation})
	}
	q.quiesce()
}

// answered records that a follower agreed.
func (q *quiescence) answered(ev *event) {
	n := q.n
	w := q.n.w
	if ev.quiet == w.all.liveness.Own() && n.state == raft.StateLeader && ev.msg.GetTerm() == n.term {
		q.asking.Agree(layout.PeerID(ev.msg.GetFrom()), ev.stamp)
	}
}

// settle quiesces a leader once all followers have agreed, and clears the round's request.
func (q *quiescence) settle() {
	n := q.n
	w := q.n.w
	if _, asks := q.asking.Asks(); asks && q.asking.All(q.peerState(), n.peer, n.members.Chunkservers) {
		q.quiesce()
	}
	if q.quiet && q.ask.Incarnation != 0 && !w.all.liveness.Trust(n.members.Chunkservers[n.lead], q.ask.Incarnation) {
		q.wake() // the process was lost before Rouse could see that this node is quiesced
	}
	q.ask = quiesce.Request{}
	if q.calling && q.woke == w.now {
		q.call()
	}
}

// quiesce stops the node's ticks and gives up the lease (I1).
func (q *quiescence) quiesce() {
	n := q.n
	w := q.n.w
	if q.quiet {
		return // it was asked twice in this round
	}
	q.quiet = true
	n.period.Add(1) // before the lease ends: a read that finds no lease wakes the group
	n.endLease()
	n.forgetLags()
	q.asking.Touch()
	q.calling = false
	w.awake = without(w.awake, n)
	w.publishReport(n)
}

// wakeOnEvent wakes a quiesced group that has work to do (I3), and resets a leader's idle count.
func (q *quiescence) wakeOnEvent(ev *event) {
	switch ev.kind {
	case evLocal, evUnreachable, evRouse, evAttach, evConfirmDir, evRead:
		return
	case evMessage:
		t := ev.msg.GetType()
		agreement := q.quiet && t == raftpb.MsgHeartbeatResp && ev.quiet != 0
		response := !q.quiet && (t == raftpb.MsgHeartbeatResp || t == raftpb.MsgAppResp)
		if agreement || response {
			return // an agreement or a heartbeat response is not work
		}
	}
	q.asking.Touch()
	q.wake()
}

// wake restarts the node's ticks. A leader notifies its followers immediately. A follower calls its leader until it
// hears from it.
func (q *quiescence) wake() {
	n := q.n
	w := q.n.w
	if !q.quiet || n.dead {
		return
	}
	q.quiet = false
	q.woke = w.now
	n.heard.Store(int64(w.now)) // its leader's process was heard from within an election timeout
	n.period.Add(1)
	w.awake = insert(w.awake, n)
	w.mark(n)
	if n.state != raft.StateLeader {
		q.calling = true
		return
	}
	n.beat()
}

// call wakes the leader with an unsolicited heartbeat response, which tells raft nothing false.
func (q *quiescence) call() {
	n := q.n
	w := q.n.w
	q.calling = n.state == raft.StateFollower && n.lead != 0
	if q.calling {
		w.send(n, &raftpb.Message{
			Type: raftpb.MsgHeartbeatResp.Enum(), From: new(uint64(n.peer)), To: new(uint64(n.lead)), Term: new(n.term),
		})
	}
}

// rouse handles the replacement or loss of a chunkserver's process. A follower whose leader was there wakes up. After
// an election timeout of silence its promise has expired (I4), even if it is awake and still calling the leader, so it
// forgets the leader and soon campaigns. A leader wakes for a restarted follower, which does not know the commit index
// or has stopped. That follower is not eligible for a leadership transfer until it responds again. The leader of two
// voters also wakes if the other is lost, so that a takeover need not wait for a host's request.
func (q *quiescence) rouse(cs layout.ChunkserverID) {
	n := q.n
	w := q.n.w
	if !q.quiet && !q.calling {
		return
	}
	if n.state == raft.StateLeader {
		for _, p := range n.members.Others(n.peer) {
			needed := n.members.Pair.Active && n.members.Voter(p)
			if n.members.Chunkservers[p] == cs && (needed || w.all.liveness.Alive(cs)) {
				n.answers.Forget(p)
				q.wake()
			}
		}
		return
	}
	if n.members.Chunkservers[n.lead] != cs {
		return
	}
	q.wake()
	if w.all.liveness.Alive(cs) {
		return
	}
	left := slices.DeleteFunc(n.members.Others(n.lead), func(p layout.PeerID) bool { return !n.members.Voter(p) })
	if at := slices.Index(left, n.peer); at >= 0 {
		_ = n.raw.ForgetLeader() // cannot fail on a follower
		q.campaignIn = quiesce.Delay(n.id, (at+int(uint64(n.id)%uint64(len(left))))%len(left), w.all.cfg.ElectionTicks)
	}
}
