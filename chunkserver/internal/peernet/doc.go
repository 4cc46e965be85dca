// Package peernet carries raft messages, raft snapshots and blocks between chunkservers. It implements api/raft/v1 on
// streams (storage/stream) and gRPC.
//
//	                     ┌─ control ═ stream ══► heartbeats, votes, responses, beats ┐
//	multiraft ─► Send ──►├─ small ═══ streams ═► MsgApp, and MsgTimeoutNow           ├─► Deliver ─► multiraft
//	                     ├─ large ═══ streams ═► behind them (route.go)              ┘
//	                     ├─ bulk ════ calls ═══► ReadBlocks (repair), CheckRemoval
//	                     └─ a stream for each raft snapshot (raftsnap.go)
//
// Connections stay open only to the chunkservers with which this one shares a copyset (partners.go).
//
// There are separate connections to each of them, so that a heartbeat never waits behind entries, small entries do
// not wait behind the large ones of other copysets, no new entry waits behind the catch-up of another copyset,
// and no entry waits behind a raft snapshot. All messages queued for a
// stream go into one batch, which the stream's goroutine writes. Queues are limited in
// messages and bytes. Messages that do not fit, or that are queued when a stream breaks, are dropped and reported as
// unreachable, and raft resends them.
//
// Batches use a hand-written codec for the format of api/raft/v1 (wire.go). The memory used by a received batch is
// bounded. The entries of a message share one allocation, which nothing else shares. Entries are immutable, so the data
// of a large entry is sent without copying.
//
// A stream begins with the cluster, the sender and the intended receiver. The server rejects a stream meant for another
// chunkserver, so a reassigned address does no harm. Calls and their responses name their sender too, so that the
// chunkservers that a salvage has removed can be refused (lost.go).
package peernet
