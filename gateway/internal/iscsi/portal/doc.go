// Package portal owns the sockets of an iSCSI gateway: it listens, logs initiators in, and moves bytes between their
// connections and the session engine.
//
//	          accept ──► conn.serve: login ──► reader ─┐ Claim, Receive
//	                                                   ▼
//	initiator ◄── writev ── writer ◄── Take ──── runner.mu: session.Session
//	                                                   ▲        │ Start
//	          keeper: ping, memory, Close ─────────────┘        ▼
//	                                       Complete ◄──── workers: Task.Run
//
// Goroutines and their owners. Portal.Run waits for one goroutine per listener and for each connection's serve. The
// goroutine of serve is the reader, and owns the connection's writer. That of a session's first connection also
// owns the session's keeper and workers. serve returns after all goroutines that it owns.
//
// Sending. A command that can be answered at once runs on the reader (backend.Prompt), without a worker. The reader
// sends all ready PDUs in one writev when it has nothing more to read. A worker does the same if its task was the
// only one that ran.
//
// Neither waits for the socket, because an initiator may read nothing before its own data is taken. The writer
// sends the bytes that the socket refused; the other goroutines wake it. The holder of output.mu may send.
// output.mu is taken before runner.mu.
//
// A session stops in this order:
//
//  1. The writer stops and the engine ends, which aborts every task and begins every fence.
//  2. The session leaves the table when the fences are done, or after FenceTimeout. Its initiator can then log in
//     again.
//  3. The workers stop. They come last because a backend may notice a cancelled command late, and no other step
//     depends on them.
//
// Locks: runner.mu is the mutex of the engine (see package session). It is held while PDUs are parsed and copied,
// never while a socket is read or written. The engine's effects are fetched under runner.mu and carried out after
// it.
//
// Under runner.mu come, in this order, runner.posted and worker.mu, and no other lock of this package. A Control
// call of package target, except Numbers, takes only those two: another session may call it with its own mutex
// held.
package portal
