// Package raftnode runs the raft nodes of one chunkserver, multiplexing many copysets onto a few goroutines.
//
//	Propose ─► inbox ─► worker ──MsgStorageAppend──► Replica.Append (the log writer)
//	Deliver ─►          │  ▲ ▲                          │
//	tick ────►          │  │ └──── responses ◄──────────┴──► responses to leaders (after the sync)
//	                    │  └── Node.Applied ◄── Replica.Apply (the applier) ◄── MsgStorageApply
//	                    └─► Network
//
// Each Node belongs to one worker, the only goroutine that touches its raft.RawNode. A worker serves many nodes and
// blocks only on its inbox. It drains the whole inbox at once, so a wake-up costs one pass through raft per node, not
// per message. A leader sends its MsgApp messages before its own sync.
//
// The package knows nothing about the data. A node reaches the log writer and the replica only through Replica.
//
//	node.go         Node: the API for other goroutines
//	replica.go      Replica: the log and the data
//	worker.go       the goroutine: inbox, ticks, rounds
//	step.go         stepping messages and handling Ready
//	lease.go        the read lease (package lease has the proof)
//	readquorum.go   a quorum confirms reads, without a clock
//	quiesce.go      idle nodes stop ticking (package quiesce has the rules)
//	transfer.go     leadership transfer
//	commitindex.go  deferring messages that carry only a commit index
//	proposals.go    pending proposals
//	large.go        proposing a large write without a copy
//	buffers.go      reusing the buffers of large entries
//	resume.go       where a node resumes after a restart
//	dircheck.go     a peer whose directory may be a stale copy
//	removed.go      a removed peer tells candidates that its removal is committed
//	needed.go       which entries other members still need
//	catchup.go      sending missed entries to a follower, without blocking the worker
//	window.go       how many of them may be on their way to one chunkserver
//	pace.go         how fast hosts may write meanwhile
//	lag.go          how far each member is behind, and the replies that wait for it
//	logreader.go    the goroutines that read them
//	refusal.go      a follower has no space for them
//	delayed.go      a follower takes missed entries only as fast as it applies them
//	raftsnap.go     installing a raft snapshot
//	changes.go      configuration changes, proposed or forced
//	salvage.go      becoming the only voter after the quorum was lost
//	takeover.go     one of two voters continues alone
//	leaderless.go   how long a peer has had no leader
//
// # Lock order
//
// worker.mu, proposals.mu, readQuorum.mu and the locks of windows and log readers are never held together or with any other
// lock. delayedReplies.mu and windows.mu come before the lock of a pace. No I/O happens under any of them.
package raftnode
