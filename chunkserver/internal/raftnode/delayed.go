package raftnode

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// delayTicks is the longest delay of a MsgApp, so that a stalled applier cannot keep a follower out of the quorum.
const delayTicks = 50

// delayedAppends are the MsgApp messages that wait for a follower's applier. A follower acknowledges entries when its log
// has them, and appending is faster than applying. Without the delay, all its copysets would take in their missed entries
// at once, and the worker would have to read them back from the disk.
//
// Only entries that are committed without this follower start a delay. To raft, it is a slow network.
type delayedAppends struct {
	events []event // in order; their entries still count for Workers.inbox
	since  int     // Node.ticks at the first one
}

// delay reports whether a message has to wait, and keeps it if so.
func (n *Node) delay(ev *event) bool {
	m := ev.msg
	if m.GetType() != raftpb.MsgApp {
		return false
	}
	if len(n.delayed.events) == 0 {
		missed := len(m.GetEntries()) > 0 && m.GetIndex()+uint64(len(m.GetEntries())) <= m.GetCommit()
		if !missed || !n.applierLags() {
			return false
		}
		n.delayed.since = n.ticks
	}
	n.delayed.events = append(n.delayed.events, *ev)
	return true
}

// applierLags reports whether the follower has many committed entries to apply, and is able to.
func (n *Node) applierLags() bool {
	unapplied := n.log.BytesAfter(n.replica.Applied()) - n.log.BytesAfter(n.commit)
	return n.state == raft.StateFollower && unapplied > int64(catchUpMessages*n.w.all.cfg.MessageBytes) && !n.replica.Blocked()
}

// stepDelayed steps the messages if their delay is over.
func (w *worker) stepDelayed(n *Node) {
	if len(n.delayed.events) == 0 || n.applierLags() && n.ticks-n.delayed.since < delayTicks {
		return
	}
	events := w.takeDelayed(n)
	for i := range events {
		w.step(n, &events[i])
	}
}

// takeDelayed removes and returns the messages.
func (w *worker) takeDelayed(n *Node) []event {
	events := n.delayed.events
	n.delayed.events = nil
	for i := range events {
		w.all.inbox.Add(-Payload(events[i].msg.GetEntries()))
	}
	return events
}
