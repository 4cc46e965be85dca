// Package raftsnap sends and receives raft snapshots: copies of a replica's content at one log index, for a new or
// lagging peer. They are unrelated to volume snapshots. The block store, the peer protocol and the configuration call
// them images.
//
//	raft asks ──order──► a free Sender creates it ──add──► raft's Snapshot ──take──► raft's MsgSnap ──Claim──► sent ──end
//	                                                  └───────── the log after it is retained (Keep) ─────────────┴──►
//	                                                                                           until the peer catches up
//
// Outgoing tracks the raft snapshots that a peer sends, Arrival is one being received, and Retries schedules a leader's
// retries after a failure.
//
// A raft snapshot pins its blocks and the log after it, so none is created until a Sender is free. The sending
// goroutine owns it and is the only one to release it, because doing so blocks on the disk.
package raftsnap
