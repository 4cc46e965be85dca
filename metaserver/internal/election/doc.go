// Package election elects the active metaserver of a cluster. It uses the keys of etcd's election recipe.
//
//	PREFIX/TERM = {"name":…,"address":…,"version":…,"since_unix_ms":…,"instance":…}   one key per candidate; deleted with its lease
//
// The candidate whose key has the lowest CreateRevision is active. That revision fences each of its writes.
//
//	grant a lease ─► keep it alive ─► put own key ─► wait until it is first ─► reread it ─► lead ─► stop workers ─► revoke the lease
//
// A term is backed by an etcd lease, which expires unless it is renewed within its TTL. A killed process leaves its
// lease behind, and no metaserver is active until it expires. The next process on the same data directory (see
// termfile.go) revokes that lease before it campaigns.
//
// This package adds the following to the recipe:
//
//   - The candidate rereads its key before it leads. The key may have disappeared together with the older ones, if all
//     leases expired while etcd was down.
//   - No step depends on a single etcd member, which may hang. The candidates are polled every second as well as
//     watched, and a renewal does not wait for the previous one.
//   - The term is valid until one TTL, less a margin, after the last acknowledged renewal was sent, not until the next
//     renewal fails. Term.Valid reads the monotonic clock, so a process that was stopped and resumed sees that its term
//     may be over before it acts, even if its timers fire late.
//   - While etcd is slow, the key is attached to a longer lease (choose_lease.go). The term pauses if the short lease
//     runs out before etcd has acknowledged that move, and ends when the long one does.
//   - Each renewal also reads the candidate's key, so deleting the key ends the term even if the lease still exists.
//   - The active candidate can choose its successor, by deleting the keys of the standbys before it (successor.go).
//   - The lead function returns only after its workers have stopped, and the lease is revoked after that. If etcd is
//     unreachable then, the lease is revoked before the next round. Otherwise the old key would precede the new one.
//
// These measures keep a second active metaserver from responding. The fence in each transaction keeps it from writing
// (package metastore).
package election
