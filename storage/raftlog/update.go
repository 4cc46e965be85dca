package raftlog

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog/internal/codec"
)

// ResetPoint is the position after which a log restarts: that of a raft snapshot.
type ResetPoint struct {
	// Index and Term identify the last entry included in the snapshot.
	Index, Term uint64
}

// Update is the change that one Append makes to one copyset. Its parts take effect in the order Remove, Reset, Entries,
// HardState, TruncateTo. The first Update for a copyset creates it, with an empty log that starts at index 1.
type Update struct {
	// Copyset is the raft group. It must not be 0.
	Copyset layout.CopysetID
	// HardState replaces the group's hard state; nil leaves it unchanged. It is borrowed during Append.
	HardState *raftpb.HardState
	// Entries are appended. Their indexes must be consecutive, and the first must be above the truncation point and at
	// most LastIndex+1. They replace all existing entries from that index on. The cache keeps references to the entries
	// and their Data, so the caller must not modify them, nor reuse them before Group.Evict.
	Entries []*raftpb.Entry
	// Reset, if set, drops all entries and restarts the log after an installed raft snapshot.
	Reset *ResetPoint
	// TruncateTo drops the entries up to and including this index. An earlier Append must have written that entry, and
	// a durable checkpoint must cover it. A value at or below the truncation point has no effect.
	TruncateTo uint64
	// Remove deletes the copyset's log. The other fields must be empty, and no later Update in the same Append may name
	// the copyset. Removing an unknown copyset has no effect.
	Remove bool
	// MustSync makes the Append durable before it returns. Append always syncs for entries, a new term or vote, a
	// Reset, a Remove and a new copyset. Only a commit index change and a truncation may wait for the next sync.
	MustSync bool

	// refs and unsynced are the results of StoreTails. refs has the tail of each entry, or nil for an entry without one;
	// it is nil if no entry has a tail. unsynced is the error that prevented the tails from becoming durable.
	refs     []*codec.Tail
	unsynced error
}
