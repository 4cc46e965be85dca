// Package copyset is the replicated state machine of one copyset, a raft group that holds many chunks. Committed
// entries change the fences, the access generations, the outcomes of retried mutations, the membership and the data.
// The package has no goroutine, socket, file or clock: entries go in (State.Apply, State.ApplyChange), outcomes come
// out, and the data is changed through Data.
//
// # Command
//
// A normal entry is empty (the first of a leader's term) or one command (integers are little endian):
//
//	 0  1  version, 1
//	 1  1  op
//	 2  2  flags: 1 on a compare and write that is exact, see exchange, and on a raise that acknowledges one;
//	       2 on an OpLose with an unfilled base
//	 4  4  chunk
//	 8  8  volume
//	16  8  initiator
//	24  8  epoch         of (volume, initiator)
//	32  8  generation    below the epoch
//	40  8  access generation of the volume
//	48  8  seq           of (volume, initiator, epoch), 0 when the op has none; the number of a cut or rebase
//	56  8  low water     the client never asks again about a seq below it
//	64  4  offset        bytes within the chunk, a multiple of 512
//	68  4  length        bytes, a multiple of 512
//	72  8  proposer      the peer that proposed it
//	80  8  proposal      its number there; names the waiter for the outcome
//	88  4  n, the number of checksums: of the whole blocks that are written
//	92  4  p, the bytes of payload
//	96 4n  CRC32C of each whole block, in order
//	 …  p  payload: the data of a write; the expected data, then the new data, of a compare and write;
//	       the volumes of a cut, 8 bytes each; volume:8 version:8 of the base of a rebase; the successor:8 of a seal;
//	       the description of a volume
//
// # Effects of an entry
//
// Checks come in this order, all against the replicated state, so that every replica decides the same:
//
//  1. the volume was deleted: STALE_ACCESS. A raise that acknowledges a compare and write forgets it, regardless of the fences, and does
//     nothing else
//  2. the epoch is older than the pair's: STALE_FENCE
//  3. same epoch and the seq has a stored outcome: that outcome, regardless of the generations: it is the same operation
//     (newer generations are raised all the same)
//  4. the generation is older: STALE_FENCE; the access generation is older: STALE_ACCESS
//  5. a newer fence or access generation is raised; a newer epoch forgets all outcomes
//  6. the low-water mark rises; a seq below it: FORGOTTEN; one beyond the window: INVALID
//  7. a cut holds the volume: HELD
//  8. the operation runs, and its outcome is stored under the seq
//
// The outcomes of steps 1 to 7 are not stored, because the operation did not happen. The client may retry it with the
// fence and the access generation from the response.
//
// A digest (op 7 with volume 0; op 10 in old logs) changes nothing but the applied index. At that index all replicas
// must have the same state and the same block checksums, so the state's encoding is canonical.
//
// The steps of a cut, the write barrier of a snapshot (ops 11 to 14), name all its volumes in this copyset and have no
// fences; see cut.go. The ops of clones and rollbacks (15 to 17) have none either; see base.go.
// Op 18 marks data as lost; see lost.go. Ops 22 and 23 are the steps of a move, after which a mutation gets the result
// of steps 2 to 4 for its fence, or else SEALED; see move.go. Op 24 stores the description of a volume; see
// description.go. Op 25 supplies unfilled blocks, with a payload like that of a write, or none for zeroes; see unfilled.go.
//
// After a salvage, and until op 19 opens the copyset, the commands of hosts get CLOSED before step 1; see salvage.go.
// Takeovers and confirmations change only the membership; see takeover.go.
//
// # Disk failures
//
// Apply returns an error if Data fails: a damaged block under a partial write, no space, or a failed disk. The entry
// then has no effect on this replica, and the applied index does not advance. The caller must fix the cause and apply
// the same entry again, or stop the replica permanently. It must never skip an entry, so replicas may stop but never
// diverge.
//
// # State
//
// See blob.go for the format in which checkpoints and raft snapshots carry the state.
package copyset
