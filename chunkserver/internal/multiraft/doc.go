// Package multiraft runs the raft groups of one chunkserver. Many copysets share a few goroutines and one log.
//
//	Propose ──► Group ──► raftnode.Node ──► replica ─┬─► groupcommit ── one Append, one sync for all groups
//	Deliver ──►   │             ▲                    └─► apply.Content ──► copyset, blockstore
//	Read ─────►   │             └── outcomes, members ────────┘
//	              └─► raftsnap.Outgoing
//
// A Group pairs a raft node (package raftnode) with a replica (package apply). The node belongs to one worker and the
// replica to one applier. Both serve many groups and never wait for each other. The log writer batches the appends of
// all groups, so one sync commits entries of many groups.
//
// # Reads
//
// A leader that holds the lease (raftnode/lease.go) serves reads without a raft round. A read runs on the caller's
// goroutine and uses three values that the worker and the applier publish: the lease's expiry, the fences, and the
// block store.
//
// # Failures
//
// An entry that cannot be applied blocks its group until it can. If space is short, the group retries every second. A
// damaged block is repaired from another peer. Any other failure stops the group permanently; it then only reports the
// reason. A failed log sync stops all groups. Entries are never skipped, and syncs are never retried.
//
// # Stop order
//
// Run first stops the workers and the process's beats, so that nothing new is appended, applied or sent. It then stops
// the log writer and the appliers, which finish their queued work, followed by checkpoints, repairs and raft snapshots.
// Finally it fails all waiters. The owner of Log and Store closes them after Run has returned.
//
// # Lock order
//
//	Host.orders → the locks of worker, applier, log writer and proposals (these four are never held together)
//	Group.truncation → the locks of the in-memory log, the tail, the raft snapshots and the log writer
//
// No I/O happens under any lock but Host.orders.
package multiraft
