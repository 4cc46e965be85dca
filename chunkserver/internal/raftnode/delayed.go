package raftnode

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// delayTicks is the longest delay of a MsgApp, so that a stalled applier cannot keep a follower out of the quorum.
const delayTicks = 50

// A follower takes no more missed entries while it has so many full messages to apply, or while all followers of the disk have.
const unappliedMessages, diskUnappliedMessages = 2, 64

// delayedAppends are the MsgApp messages that wait for a follower's applier. A follower acknowledges entries when its log
// has them, and appending is faster than applying. Without the delay, all its copysets would take in their missed entries
// at once, and the worker would have to read them back from the disk.
//
// Only entries that are committed without this follower start a delay. To raft, it is a slow network.
type delayedAppends struct {
	events []event // in order; their entries still count for Workers.inbox
	since  int     // Node.ticks at the first one
	// missedUpto is the last missed entry that has arrived, or 0 once it is applied. unapplied is the node's part of
	// Workers.Unapplied.
	missedUpto uint64
	unapplied  int64
}

// delay reports whether a message has to wait, and keeps it if so.
func (n *Node) delay(ev *event) bool {
	m := ev.msg
	if m.GetType() != raftpb.MsgApp {
		return false
	}
	last := m.GetIndex() + uint64(len(m.GetEntries()))
	missed := len(m.GetEntries()) > 0 && last <= m.GetCommit()
	if missed {
		n.delayed.missedUpto = max(n.delayed.missedUpto, last)
	}
	if len(n.delayed.events) == 0 {
		if !missed || !n.applierLags() {
			return false
		}
		n.delayed.since = n.ticks
	}
	n.delayed.events = append(n.delayed.events, *ev)
	return true
}

// applierLags reports whether the follower or its disk has many missed entries to apply, and the follower is able to.
func (n *Node) applierLags() bool {
	a := n.w.all
	n.countUnapplied()
	message := int64(a.cfg.MessageBytes)
	many := n.delayed.unapplied > unappliedMessages*message || a.Unapplied() > diskUnappliedMessages*message
	return many && n.state == raft.StateFollower && !n.replica.Blocked()
}

// countUnapplied updates the node's part of Workers.Unapplied. A replica that cannot apply does not delay the others.
func (n *Node) countUnapplied() {
	d := &n.delayed
	if d.missedUpto == 0 {
		return
	}
	bytes := int64(0)
	switch applied := n.replica.Applied(); {
	case n.dead || applied >= d.missedUpto:
		d.missedUpto = 0
	case !n.replica.Blocked():
		bytes = max(0, n.log.BytesAfter(applied)-n.log.BytesAfter(min(n.commit, d.missedUpto)))
	}
	n.w.all.unapplied.Add(bytes - d.unapplied)
	d.unapplied = bytes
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
		w.taken += Payload(events[i].msg.GetEntries())
	}
	return events
}
