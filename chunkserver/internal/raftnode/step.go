package raftnode

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/quiesce"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// step handles a message from another chunkserver.
func (w *worker) step(n *Node, ev *event) {
	m := ev.msg
	from := layout.PeerID(m.GetFrom())
	if m.GetTo() != uint64(n.peer) || from == 0 || raft.IsLocalMsgTarget(m.GetFrom()) || m.GetSnapshot().GetMetadata().GetIndex() > n.replica.Applied() {
		return
	}
	n.ask = quiesce.Request{}
	if w.handleDirCheck(n, m) || n.outdated(m) || n.fromOtherHistory(m) {
		return
	}
	if n.state == raft.StateFollower && n.lead != 0 && raft.IsResponseMsg(m.GetType()) {
		return // a follower needs no responses, and one with a higher term would make raft forget its promise to the leader
	}
	switch m.GetType() {
	case raftpb.MsgVote, raftpb.MsgPreVote:
		if w.now < n.quarantine {
			return // promises made before the restart are unknown
		}
		w.sendCommitNotice(n, m)
	case msgCommitNotice:
		n.receiveCommitNotice(m)
		return
	case raftpb.MsgApp, raftpb.MsgHeartbeat:
		n.echo.Arrive(m.GetTerm(), from, ev.stamp)
		n.asked(ev)
		if m.GetTerm() >= n.term {
			n.heard.Store(int64(w.now))
			n.leaseUntil = w.now + w.all.cfg.electionTimeout()
			n.learnNeeded(ev)
		}
	case raftpb.MsgAppResp, raftpb.MsgHeartbeatResp:
		if n.answersOldTerm(m) {
			return
		}
		n.acknowledge(m, ev.stamp)
		n.answered(ev)
		n.probeDue = n.probeDue || n.promptsProbe(m)
	case raftpb.MsgVoteResp:
		n.ballot.receive(m, w.now)
	case raftpb.MsgPreVoteResp:
		if !m.GetReject() && m.GetTerm() <= n.term {
			return // it is for a term that has begun; raft would count it for the next, before slow votes for this one arrive
		}
	case raftpb.MsgTimeoutNow, raftpb.MsgSnap: // the raft snapshot's content is already here, see ReceiveImage
	default:
		return
	}
	if _, ok := n.members.Chunkservers[from]; !ok {
		n.seen[from] = ev.from
	}
	_ = n.raw.Step(m) // fails for a peer that is no longer a member
	n.compareLinks(m)
	if ev.buffer != nil && len(m.GetEntries()) > 0 {
		n.arrivals = append(n.arrivals, arrival{ev.buffer, m.GetEntries()})
	}
	if m.GetType() == raftpb.MsgAppResp && !m.GetReject() && n.state == raft.StateLeader && n.Report().Match[from] == 0 {
		w.publishReport(n) // a new peer has its raft snapshot, and the metaserver waits for that
	}
}

// answersOldTerm reports whether m only says that a message of an earlier term is outdated, and this peer knows that. Such a
// response looks as if the follower had accepted index 0. If the same peer leads again, raft would continue from there, with
// a raft snapshot.
func (n *Node) answersOldTerm(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgAppResp && !m.GetReject() && m.GetIndex() == 0 && m.GetTerm() <= n.term
}

// drain processes raft's next Ready.
func (w *worker) drain(n *Node) {
	if n.dead {
		return
	}
	w.stepDelayed(n)
	w.propose(n)
	w.campaignAlone(n)
	if n.raw.HasReady() {
		n.applying = true
		rd := n.raw.Ready()
		n.applying = false
		w.observe(n, &rd)
		w.completeLarge(n, rd.Entries)
		w.keepArrivals(n, rd.Entries)
		agrees := n.agrees()
		var store *raftpb.Message
		for _, m := range rd.Messages {
			switch {
			case m.GetTo() == raft.LocalAppendThread:
				store = m
			case m.GetTo() == raft.LocalApplyThread:
				n.replica.Apply(m)
			case m.GetType() == raftpb.MsgSnap:
				w.claimImage(n, m)
			case n.dirCheck != nil && !n.dirCheck.Sends(m, n.position()):
			case agrees && m.GetType() == raftpb.MsgHeartbeatResp:
				n.agree(m)
			case w.ticked && m.GetType() == raftpb.MsgHeartbeat && n.inTouch(m):
			case !n.commits.Keep(m):
				n.reportLinks(m)
				w.send(n, m)
			}
		}
		if store != nil {
			w.append(n, store) // last, so that the log writer, which requests wait for, runs first among the woken goroutines
		}
	} else {
		n.arrive()
		w.keepArrivals(n, nil)
	}
	w.recycle(n)
	n.settle()
	if w.ticked {
		n.commits.Release(n.inTouch, func(m *raftpb.Message) { w.send(n, m) })
	}
	n.refuseImage()
	n.publishLease()
}

// observe records the node's new state before its messages are sent.
func (w *worker) observe(n *Node, rd *raft.Ready) {
	state, term, lead := n.state, n.term, n.lead
	if rd.SoftState != nil {
		n.state = rd.SoftState.RaftState
		n.lead = layout.PeerID(rd.SoftState.Lead)
	}
	if !raft.IsEmptyHardState(rd.HardState) {
		n.term, n.commit = rd.HardState.GetTerm(), rd.HardState.GetCommit()
	}
	n.publishFollowedTerm()
	if term != n.term || !raft.IsEmptySnap(rd.Snapshot) {
		w.forget(n, len(n.pooled))
	}
	if state != n.state || term != n.term {
		if state == raft.StateLeader {
			n.endLease()
			n.leading.Store(false)
		}
		n.readRefused.Store(false)
		n.answers.Reset()
		n.accepted.Reset()
		n.asking.Touch()
		n.transferTicks, n.successor = 0, 0
		n.commits.Drop()
		n.retries.Forget()
		n.neededFrom = neededUnknown
		n.timed = timedEntry{}
		n.elected = w.now
		n.forgetLags()
		n.commitTime.Store(0)
	}
	if n.state == raft.StateLeader {
		n.timeCommit(rd.Entries)
	}
	if n.lead != 0 {
		n.campaignIn = 0
		n.ballot = ballot{}
		if n.term > n.askTerm {
			n.askTerm = 0 // the current leader is responsible now
		}
	}
	if rd.SoftState != nil || term != n.term {
		n.leader.Store(uint64(n.members.Chunkservers[n.lead]))
		n.leading.Store(n.state == raft.StateLeader)
		if state == raft.StateLeader && (n.state != raft.StateLeader || term != n.term) {
			n.proposals.Abandon(n.notLeader(), false)
		}
		w.publishReport(n)
	}
	if lead != n.lead {
		n.notify()
	}
	n.arrive()
}

// locate returns the chunkserver of the message's recipient, or 0 if it is unknown.
func (o *owned) locate(m *raftpb.Message) layout.ChunkserverID {
	p := layout.PeerID(m.GetTo())
	if cs, ok := o.members.Chunkservers[p]; ok {
		return cs
	}
	return o.seen[p]
}

// flushCommits sends all deferred messages.
func (w *worker) flushCommits(n *Node) {
	n.commits.Release(func(*raftpb.Message) bool { return false }, func(m *raftpb.Message) { w.send(n, m) })
}

// inTouch reports whether the recipient of a leader's message has accepted entries that were sent less than a tick ago.
// They did all that a heartbeat does, and more are likely to follow. So a tick sends such a follower neither a heartbeat
// nor the commit index. The messages of a tick arrive together, and writes would wait behind them.
//
// A rejection does not count. A follower that has lost entries rejects forever, until a heartbeat shows it the loss.
func (n *Node) inTouch(m *raftpb.Message) bool {
	return n.accepted.Within(layout.PeerID(m.GetTo()), n.w.all.cfg.Tick-1, n.w.now)
}

// send queues a message for the end of the round.
func (w *worker) send(n *Node, m *raftpb.Message) {
	if to := n.locate(m); to != 0 {
		n.claimMargin(m)
		w.queue(to, Message{
			Copyset: n.id, Raft: m, Stamp: n.stampFor(m), Quiet: n.askWith(m), NeededFrom: n.neededFor(m), Lent: n.lend(m.GetEntries()),
		})
	}
}
