// Package raftnode runs the raft nodes of one chunkserver: many copysets, few goroutines.
//
//	Propose ─► inbox ─► worker ──MsgStorageAppend──► Replica.Append (the log writer)
//	Deliver ─►          │  ▲ ▲                          │
//	tick ────►          │  │ └──── responses ◄──────────┴──► answers to leaders (after the sync)
//	                    │  └── Node.Applied ◄── Replica.Apply (the applier) ◄── MsgStorageApply
//	                    └─► Network
//
// A Node belongs to one worker, which alone touches the node of raft's library. A worker serves many nodes and waits for
// nothing but its inbox. It empties the inbox at once, so one wake-up costs one round through raft per node and not per
// message. A leader's MsgApp leave before its own sync.
//
// The package knows no data. Replica is all that a node needs of the log writer, and of the replica behind it.
//
//	node.go            Node: the calls of other goroutines
//	replica.go         Replica: the log and the data
//	worker.go          the goroutine: inbox, ticks, rounds
//	step.go            messages to raft, and the work that raft gives out
//	lease.go           until when a leader may serve reads (package lease has the proof)
//	quiet.go           idle nodes stop their clocks (package quiesce has the rules)
//	transfer.go        another peer is to lead
//	commitindex.go     messages that bring only a commit index wait
//	proposals.go       proposals wait for their outcome
//	resume.go          where a node goes on after a start
//	olderdirectory.go  a peer whose directory may be an older copy
//	image.go           an image is to take the place of the replica
//
// # Lock order
//
// worker.mu and proposals.mu are never held together, nor with another lock. No I/O happens under them.
package raftnode
