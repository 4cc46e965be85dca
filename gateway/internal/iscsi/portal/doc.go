// Package portal owns the iSCSI sockets of a gateway. It listens, logs initiators in, and moves bytes between their
// connections and the session engine.
//
//	          accept ──► conn.serve: login ──► reader ─┐ Claim, Receive
//	                                                   ▼
//	initiator ◄── writev ── writer ◄── Take ──── runner.mu: session.Session
//	                                                   ▲        │ Start
//	          keeper: ping, memory, Close ─────────────┘        ▼
//	                                       Complete ◄──── workers: Task.Run
//
// # Goroutines
//
// Portal.Run waits for one goroutine per listener and for each connection's serve. The goroutine of serve is the
// reader, and owns the connection's writer. That of a session's first connection also owns the session's keeper and
// workers. serve returns after all goroutines that it owns.
//
// # Sending
//
// A command that does not block (backend.NonBlocking) runs on the reader, without a worker. When it has nothing more to
// read, the reader sends all ready PDUs in one writev. A worker does the same if its task was the only one running.
//
// Neither blocks on the socket, because an initiator may not read until its own data has been accepted. Instead they
// wake the writer, which sends what the socket did not take. Only the holder of output.mu may send.
//
// # Shutdown
//
// A session stops in this order:
//
//  1. The writer stops and the engine ends, which aborts every task and starts every fence.
//  2. The session leaves the table when the fences are done, or after FenceTimeout. Its initiator can then log in
//     again.
//  3. The workers stop. They come last because a backend may be slow to notice a canceled command, and no other step
//     depends on them.
//
// # Handover
//
// Freeze (freeze.go) brings the sessions to rest, and a stopper stops each listener, reader and writer where it is.
// Frozen.State (state.go) then returns the sockets with the bytes that are in no socket and in no engine. Resume
// (resume.go) builds a portal from that in the next process, or Frozen.Thaw continues in this one.
// testdata/handover-fields.txt says what happens to each field.
//
// # Locks
//
// runner.mu is the engine's mutex (see package session). It is held while PDUs are parsed and copied, but never during
// socket I/O. The engine's effects are fetched under runner.mu and carried out after it is released.
//
// The lock order is output.mu, runner.mu, runner.posted, worker.mu. No other lock of this package is taken under
// runner.mu, except that of a stopper, under which none is taken. The methods of target.Control, except Numbers, take
// only runner.posted and worker.mu, because another session may call them with its own mutex held.
package portal
