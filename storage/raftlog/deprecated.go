package raftlog

// SnapshotMeta is the log position of a raft snapshot.
//
// Deprecated: Use [ResetPoint].
type SnapshotMeta = ResetPoint

// Segments returns the number of segments in use.
//
// Deprecated: Use [Log.Length].
func (l *Log) Segments() int { return l.Length() }
