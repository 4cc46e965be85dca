// Package takeover has the rules of a copyset with two replicas. Raft needs both voters for each write, so when one fails, the
// active metaserver lets the other continue alone: a takeover. The absent voter becomes a learner, and is promoted again when it
// has caught up.
//
//	two voters, both current ── takeover ──► one voter, current ── promotion ──► two voters, one current
//	            ▲                                                                          │
//	            └────────────────── both have applied the confirmation ◄───────────────────┘
//
// The package only decides, and has no clock and no I/O. The metaserver and the simulator store the Record that Advance returns,
// and only then send the order of Next.
//
//	waits.go     whether hosts have waited too long for two voters
//	evidence.go  which replicas have failed, should leave, or may vote again
//	sides.go     which zone continues if the voters cannot reach each other
//	rules.go     the next record and the next order
//
// Invariants:
//
//  1. A current replica has every acknowledged write. Only such a replica takes over.
//  2. Voters become current only on reports from all of them. Each has the same membership, has no later change or takeover
//     under way, and refuses the orders of earlier metaservers. Two voters must also have applied a confirmation, which follows
//     whatever one of them has committed alone.
//  3. A current replica leaves the voters only by a takeover. A third voter is promoted only after such reports, and after the
//     list of current replicas was emptied.
//  4. A takeover is stored before it is ordered, and is never withdrawn. A replica ignores a number that it has reached.
//  5. The survivor campaigns only an election timeout after it last heard another leader, or started.
//  6. A restore of the metadata and a salvage empty the list. A directory that may be stale leaves it. A replica that restarts
//     after a confirmation or a takeover waits until a metaserver has accepted its directory.
//  7. A sole voter follows no other leader. If two histories meet, both are kept.
//  8. No takeover splits the copysets between two zones. A disk that has the only current replica of one copyset loses its vote
//     in no other, unless that replica is broken or being replaced.
//  9. A takeover is not a salvage: it has its own number, and does not close the copyset.
//  10. A replica that is only away stays current while no host uses its pool. After some minutes, a session counts as use.
//
// The chunkserver enforces 5, 7 and 9, and its parts of 4 and 6. For 8, the caller sets Host.Needed, and Host.Outvoted by ChooseSide.
package takeover
