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

// How groups go quiet and wake. Package quiesce has the rules and invariants; here they meet raft.

// idleness is the state of a node that is to go quiet, or is. Its worker alone uses it.
type idleness struct {
	n          *Node
	quiet      bool
	asking     quiesce.Asking // leader
	ask        quiesce.Ask    // follower: the question of this round
	askTerm    uint64         // the newest term in which this peer may have asked others to go quiet, 0: none
	woke       time.Duration  // when it last woke, 0: never
	calling    bool           // follower: it woke and has not heard its leader since
	campaignIn int            // ticks
}

// Quiet tells whether the node's clock stands still.
func (p *published) Quiet() bool { return p.period.Load()%2 == 1 }

// Period counts how often the node's clock was started and stopped. An odd number means that it stands still.
func (p *published) Period() uint64 { return p.period.Load() }

// Rouse tells a node that is quiet, or led there, that a chunkserver's process has been replaced or lost.
func (n *Node) Rouse(cs layout.ChunkserverID) {
	if n.Quiet() || layout.ChunkserverID(n.leader.Load()) == cs {
		n.w.post(event{n: n, kind: evRouse, from: cs})
	}
}

// standing returns the state of the group for package quiesce.
func (q *idleness) standing() *quiesce.Standing {
	n, w := q.n, q.n.w
	last, err := n.log.LastIndex()
	proposed, _ := n.proposals.Waiting()
	busy := err != nil || n.dead || n.image != nil || n.installing || w.now < n.quarantine || n.transferTicks > 0 ||
		n.members.Joint() || n.appending.Load() > 0 || proposed > 0 || n.images.Sending() != nil ||
		n.replica.Blocked() || n.raw.HasReady()
	return &quiesce.Standing{Term: n.term, Leader: n.lead, Last: last, Commit: n.commit, Applied: n.replica.Applied(), Busy: busy}
}

// idle counts the ticks in which a leader had nothing to do. After enough of them the leader asks its followers to go
// quiet.
func (q *idleness) idle() {
	n, w := q.n, q.n.w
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
	if q.asking.Begin(q.standing(), matched, lease.At(w.now)) {
		q.askTerm = n.term
	}
}

// askWith puts the leader's question, if there is one, into a heartbeat.
func (q *idleness) askWith(m *raftpb.Message) quiesce.Incarnation {
	w := q.n.w
	index, ok := q.asking.Asks()
	if !ok || m.GetType() != raftpb.MsgHeartbeat {
		return 0
	}
	m.Index = &index // raft does not use it
	return w.all.pulse.Own()
}

// asked notes a leader's question. A leader that was heard is not called any more: raft's answer, which does not agree,
// wakes it.
func (q *idleness) asked(ev *event) {
	n := q.n
	m := ev.msg
	q.calling = q.calling && m.GetTerm() < n.term
	if ev.quiet != 0 && m.GetType() == raftpb.MsgHeartbeat {
		q.ask = quiesce.Ask{From: layout.PeerID(m.GetFrom()), Incarnation: ev.quiet, Term: m.GetTerm(), Index: m.GetIndex()}
	}
}

// agrees tells whether this follower goes quiet, as it was asked to. (I2)
func (q *idleness) agrees() bool {
	n, w := q.n, q.n.w
	return q.ask.Incarnation != 0 && n.state == raft.StateFollower && q.ask.Fits(q.standing()) &&
		w.all.pulse.Trust(n.members.Chunkservers[n.lead], q.ask.Incarnation)
}

// agree sends the answer that agrees, and stops the group's clock.
func (q *idleness) agree(m *raftpb.Message) {
	n, w := q.n, q.n.w
	if to := n.locate(m); to != 0 {
		w.queue(to, Message{Copyset: n.id, Raft: m, Stamp: n.stampFor(m), Quiet: q.ask.Incarnation})
	}
	q.quieten()
}

// answered notes that a follower agreed.
func (q *idleness) answered(ev *event) {
	n, w := q.n, q.n.w
	if ev.quiet == w.all.pulse.Own() && n.state == raft.StateLeader && ev.msg.GetTerm() == n.term {
		q.asking.Agree(layout.PeerID(ev.msg.GetFrom()), ev.stamp)
	}
}

// settle lets a leader go quiet when all followers have agreed, and ends the round's question.
func (q *idleness) settle() {
	n, w := q.n, q.n.w
	if _, asks := q.asking.Asks(); asks && q.asking.All(q.standing(), n.peer, n.members.Chunkservers) {
		q.quieten()
	}
	if q.quiet && q.ask.Incarnation != 0 && !w.all.pulse.Trust(n.members.Chunkservers[n.lead], q.ask.Incarnation) {
		q.wake() // the process was lost meanwhile, when Rouse did not see that this node is quiet
	}
	q.ask = quiesce.Ask{}
	if q.calling && q.woke == w.now {
		q.call()
	}
}

// quieten stops the group's clock. The lease ends with it. (I1)
func (q *idleness) quieten() {
	n, w := q.n, q.n.w
	if q.quiet {
		return // it was asked twice in this round
	}
	q.quiet = true
	n.period.Add(1) // before the lease ends: a read that finds no lease wakes the group
	n.lease.Store(0)
	q.asking.Touch()
	q.calling = false
	w.awake = without(w.awake, n)
	w.publishReport(n)
}

// stir wakes a quiet group that has something to do (I3), and begins a leader's count anew.
func (q *idleness) stir(ev *event) {
	switch ev.kind {
	case evLocal, evUnreachable, evRouse, evAttach, evTrust:
		return
	case evMessage:
		t := ev.msg.GetType()
		if q.quiet && t == raftpb.MsgHeartbeatResp && ev.quiet != 0 || !q.quiet && (t == raftpb.MsgHeartbeatResp || t == raftpb.MsgAppResp) {
			return // it agrees, or answers a heartbeat: there is nothing to do
		}
	}
	q.asking.Touch()
	q.wake()
}

// wake starts the group's clock. A leader tells its followers at once. A follower calls its leader until it hears from
// it.
func (q *idleness) wake() {
	n, w := q.n, q.n.w
	if !q.quiet || n.dead {
		return
	}
	q.quiet, q.woke = false, w.now
	n.period.Add(1)
	w.awake = insert(w.awake, n)
	w.mark(n)
	if n.state != raft.StateLeader {
		q.calling = true
		return
	}
	for _, p := range n.members.Others(n.peer) {
		w.send(n, &raftpb.Message{
			Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(n.peer)), To: new(uint64(p)), Term: new(n.term), Commit: new(n.commit),
		})
	}
}

// call wakes the leader: an answer to no heartbeat, which tells raft nothing that is not so.
func (q *idleness) call() {
	n, w := q.n, q.n.w
	if q.calling = n.state == raft.StateFollower && n.lead != 0; q.calling {
		w.send(n, &raftpb.Message{
			Type: raftpb.MsgHeartbeatResp.Enum(), From: new(uint64(n.peer)), To: new(uint64(n.lead)), Term: new(n.term),
		})
	}
}

// rouse handles a chunkserver's process that has been replaced or lost. A follower whose leader was in it wakes. After
// silence for an election timeout this peer's promise is over (I4), also if it is awake and still calls the leader. It
// forgets the leader and soon campaigns. A leader wakes for a follower that was started again: it does not know the
// commit index, or has stopped. Until it answers anew, it is no successor.
func (q *idleness) rouse(cs layout.ChunkserverID) {
	n, w := q.n, q.n.w
	if !q.quiet && !q.calling {
		return
	}
	if n.state == raft.StateLeader {
		for _, p := range n.members.Others(n.peer) {
			if n.members.Chunkservers[p] == cs && w.all.pulse.Alive(cs) {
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
	if w.all.pulse.Alive(cs) {
		return
	}
	left := slices.DeleteFunc(n.members.Others(n.lead), func(p layout.PeerID) bool { return !n.members.Voter(p) })
	if at := slices.Index(left, n.peer); at >= 0 {
		_ = n.raw.ForgetLeader() // a follower can
		q.campaignIn = quiesce.Delay(n.id, (at+int(uint64(n.id)%uint64(len(left))))%len(left), w.all.cfg.ElectionTicks)
	}
}
