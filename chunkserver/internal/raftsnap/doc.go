// Package raftsnap sends and receives images: copies of a replica's content at one index of the log, for a peer that lags
// or is new. Raft calls an image a snapshot.
//
//	raft wants one ──order──► a Sender is free and makes it ──add──► raft's Snapshot ──take──► raft's MsgSnap ──Claim──► sent ──end
//	                                                            └────────────── the log behind it is kept (Keep) ──────────────┴──►
//	                                                                                                       until the peer has that too
//
// Outgoing are the images that a peer sends, Arrival is one that it receives, and Retries say when a leader tries again
// after a failure.
//
// An image keeps its blocks and the log behind it from being freed. So no image is made before a Sender is free. The
// goroutine that sends an image owns it, and alone releases it, because that waits for the disk.
package raftsnap
