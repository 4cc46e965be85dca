// Package clones makes clones, rolls volumes back, flattens and imports them. Each of these takes several steps. The record of
// the volume has the work (State), so the next metaserver goes on with it.
//
//	clone      record, not mappable ─► REBASE to all copysets ─► mappable
//	rollback   record, next access generation ─► all copysets refuse the old one ─► snapshot ─► decided ─► REBASE to all ─► ready
//	flatten    record ─► FILL for each range with inherited data ─► DETACH to all ─► no base
//	import     record, not mappable ─► the caller's writes ─► next access generation, mappable
//
// Invariants:
//
//  1. No host gets a volume before all its copysets have answered its REBASE. A copyset without it would answer zeroes, or the
//     content of before.
//  2. The snapshot of a REBASE, and its volume, can not be deleted until all copysets have answered. After that the copysets keep
//     a base themselves, as long as it has users.
//  3. A rollback changes nothing before the content is in a snapshot, and that is taken when no write can land any more. So each
//     answered write is in that snapshot. A rollback that is not decided can be given up.
//  4. DETACH is sent only after all inherited data were filled. It names its REBASE, so a late one ends no later base.
//  5. The REBASE of a rollback has a number above that of its snapshot, which stays until the rollback ends. So the copysets
//     alone show a rollback that is half done, which a metadata restore relies on.
//  6. A volume inherits nothing from beyond the size of its snapshot (trim).
//
// A rollback keeps the id of the volume. So its LUNs, reservations, attachments, snapshots and schedule stay as they are.
package clones
