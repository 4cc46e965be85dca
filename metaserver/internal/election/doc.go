// Package election makes one metaserver of a cluster the active one. It uses the keys of etcd's election recipe,
// because earlier releases use that recipe.
//
//	PREFIX/TERM = {"name":…,"address":…,"version":…,"since_unix_ms":…,"instance":…}   one key per candidate; etcd removes it with the term
//
// The candidate whose key has the lowest CreateRevision is active. Each of its writes names that revision as a fence.
//
//	begin a term ─► prolong it ─► put own key ─► wait until it is the first ─► read it again ─► lead ─► workers stopped ─► end it
//
// In etcd a term is a lease: it ends by itself when it was not prolonged for its TTL. A killed process leaves its term
// behind, and no metaserver is active until that term ends. The next process on the same data directory (see
// termfile.go) ends it before it takes part itself.
//
// This package adds to the recipe:
//
//   - The own key may be gone together with those before it (all terms ended while etcd was down). So it is read
//     again before leading.
//   - No step depends on one member of etcd, which may hang. The candidates are read every second besides the watch
//     over them. A renewal does not wait for the one before.
//   - The term lasts until TTL after the *sending* of the last renewal that was answered, less a margin; not until
//     the next renewal fails. It is measured on the monotonic clock. A timer ends the term then. Term.Valid reads the
//     clock itself. So a process that was stopped and resumed finds its term over before it acts, even if its timers
//     come late.
//   - The own key is read with each renewal: a key that was removed ends the term although etcd still knows it.
//   - The function that leads returns only when its workers have ended, and the term ends in etcd after that. If
//     etcd is away then, the term ends before the next round. Otherwise the old key would be before the new one.
//
// All of this keeps a second active metaserver from answering. The fence in each transaction keeps it from writing
// (package metastore).
package election
