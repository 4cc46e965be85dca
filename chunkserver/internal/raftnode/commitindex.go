package raftnode

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

// lateCommits defers a leader's messages that carry only a new commit index, at most one per follower. The zero value
// is empty.
//
//	raft ─► MsgApp without entries ─► deferred ─► sent at a tick, or superseded by entries or a heartbeat
//
// Raft sends such a message to every follower after every commit, which would double the messages per write. Instead,
// the follower learns the commit index with the next entries or heartbeat, or within two ticks (Node.inTouch). No client
// waits for it, since the follower needs it only to apply. A probe is deferred only until its follower responds
// (Node.promptsProbe).
type lateCommits struct{ messages []*raftpb.Message }

// Keep reports whether an outgoing message is deferred. A message that is sent drops any deferred message that it
// supersedes. A heartbeat does so only if the follower is known to have all that it was sent, because the response to a
// heartbeat does not say which entries are missing.
func (k *lateCommits) Keep(m *raftpb.Message) bool {
	t := m.GetType()
	if t != raftpb.MsgApp && t != raftpb.MsgHeartbeat {
		return false
	}
	empty := t == raftpb.MsgApp && len(m.GetEntries()) == 0
	for i, c := range k.messages {
		if c.GetTo() != m.GetTo() {
			continue
		}
		switch {
		case empty:
			k.messages[i] = m
			return true
		case t == raftpb.MsgApp || max(c.GetCommit(), c.GetIndex()) <= m.GetCommit():
			k.messages = slices.Delete(k.messages, i, i+1)
		}
		return false
	}
	if empty {
		k.messages = append(k.messages, m)
	}
	return empty
}

// Drop discards all deferred messages at the end of a term.
func (k *lateCommits) Drop() { k.messages = nil }

// Release passes the deferred messages to send, except those that can wait.
func (k *lateCommits) Release(canWait func(*raftpb.Message) bool, send func(*raftpb.Message)) {
	k.messages = slices.DeleteFunc(k.messages, func(m *raftpb.Message) bool {
		if canWait(m) {
			return false
		}
		send(m)
		return true
	})
}
