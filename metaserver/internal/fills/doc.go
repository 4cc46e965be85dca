// Package fills has workers fill volumes from their sources while hosts use them. Package snapshots begins and ends a fill.
//
//	manager.go    the loop, and the reports of workers
//	pass.go       which worker walks through a volume, and what follows from its reports
//	source.go     a source as workers need it
//	lun.go        scan, reserve and release the LUNs of another SAN
//	change.go     the repairs of an administrator
//
// A fill is stored in its volume's record (snapshots.Fill). Passes exist only in memory.
//
// Invariants:
//
//  1. Every worker gets every fill from the start of a term, so a failover interrupts no fetch.
//  2. A pass belongs to one round of one fill, and its id is never reused. A report counts only for that round, which is
//     checked in the transaction that stores it. A salvage or a metadata restore starts a new round at offset 0.
//  3. Unfilled blocks become zeroes only after a round has reached the end of the source, or on an administrator's request.
//     No failure ends a fill or deletes its volume.
//  4. Nothing is decided about a volume that is being reconciled or rolled back.
//  5. The source stays while a record has it, also in the trash: its backup, its repository, its snapshot, and the
//     reservation of its LUN.
package fills
