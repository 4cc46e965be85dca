// Package chunkrpc serves gateway requests (api/chunk/v1) on streams (storage/stream) and passes them to multiraft.
//
//	stream ─► receive ─┬─ mutation ─► Propose … applier ─► Done ─┐
//	                   ├─ short read, cached ─► inline ──────────┤
//	                   ├─ short read, not cached ─► direct I/O ──┤
//	                   ├─ other small reads ─► readers ──────────┤
//	                   └─ large reads ─► other readers ──────────┴─► responses ─► stream
//
// Each stream has a receiving and a sending goroutine. The receiver never waits for the disk: it serves the short reads
// that are in memory, and sends their responses together. Most other short reads bypass the page cache, and no thread waits for them
// (read_direct.go). The remaining reads, and the read before a partial write, wait for a reader in a queue in which the volumes
// take turns.
//
// Responses are queued and sent in batches, and small ones pass large ones. The goroutine that completes a request
// sends the batch itself if no other request is in flight; otherwise the sender does. A stream has at most inflightMax
// requests and inflightBytes of data between receipt and response. Beyond that the receiver blocks, and TCP flow control
// pushes back on the client.
//
// Package chunkwire parses and encodes the batches. A batch is parsed in the stream's receive buffer, which is borrowed
// until all its requests have started. By then Propose has encoded each command, and reads no longer need their
// requests. A request that waits for a reader has its own copy. A large write is encoded in place, around its payload, and
// retains the buffer. Large read data is sent without copying.
//
// A mutation's fences are checked when it is applied; a read's are checked before and after the read. If a read has a
// newer fence than the copyset, an entry raises the copyset's fence and the read is retried. A damaged block is
// repaired from another peer and read again. The result of a read is sent once the read is confirmed (read_confirm.go).
package chunkrpc
