// Package moves copies volumes to other copysets while hosts use them.
//
// A move builds a second copy of a volume under a new id, and then switches the volume's record to it. Each step copies
// the difference between two versions of the old copy. The record has the progress (catalog.Move), so the next
// metaserver resumes the step.
//
//	each snapshot, oldest first ─► temporary versions, until a round is short ─► cut.Switch ─► one transaction
//	                                        ▲            └─► limit the hosts         │
//	                                        └───────────────── cut.Release ◄─────────┘
//
// Invariants:
//
//  1. A step that has begun to write is completed, and both its versions stay until then, even if their snapshots are
//     deleted. A block that a step has written may be missing from every later difference.
//  2. The new copy has the same snapshots as the old one, under the same numbers. Backups therefore keep their bases.
//  3. Only one writer changes the new copy. After any failure and in each term, all its copysets first confirm a new
//     epoch, so no late write brings back old data.
//  4. The volume switches only while all old copysets are sealed at the version that the new copy has, and while the new
//     copysets enforce the volume's access generation. A stale gateway can neither read nor write the old copy.
//  5. A seal is released only if the switch is known not to be stored. If that is unknown, the term ends, and the next one
//     decides by the record.
//  6. The switch waits until initiators have acknowledged their compare and writes. One whose response was lost is
//     retried over another path, and only the old copy would recognize that. Package storage/volume has the rules by
//     which all other retries take effect once.
//  7. Until the switch, the old copy is unchanged apart from temporary versions. A cancellation, a salvage or a metadata
//     restore therefore only has to delete the new one.
//  8. A move takes no space that hosts may need. It is given up when a disk of the new copy is nearly full, or one of the
//     old copy while hosts are logged in (catalog/move_space.go).
//  9. The volume switches only after the gateways have just confirmed exports, and those with sessions have reached
//     the chunkservers of the new copy (metarpc/move_gateways.go). A gateway that is down is exempt if no host of the
//     volume uses it, as far as is known.
//
// The active metaserver copies the data itself. Hosts wait during the last round, which leaves no time to hand it to a
// worker, and a cluster need not have one.
package moves
