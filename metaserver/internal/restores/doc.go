// Package restores gives volumes the content of backups: once (a restore), or again and again (a standby). Workers move
// the data, in jobs of package jobs. While a volume receives backups it is inbound (snapshots.Inbound).
//
//	restore   create ─► job ─► fence ─► flag complete ─► usable
//	standby   create ─► [ poll ─► job ─► fence ─► snapshot of the group ─► drop the older one ] …
//	failback  fence ─► snapshot ─► compare with the last common backup ─► as a standby
//	promote   cancel the job ─► fence ─► roll back the volumes that a job has changed ─► flag complete ─► usable
//
// To fence is to raise a volume's access generation and to wait until all its copysets have confirmed that. The table
// "standby" has a record for each standby. A restore has only its job.
//
// Invariants:
//
//  1. Only this package makes an inbound volume usable. It does so for a whole group in one transaction, after the fence,
//     and not if a salvage has affected a restore. The record of an inbound volume looks like a failed import, which all
//     other code refuses to map, change or finish.
//  2. The writes of one job are fenced before a snapshot is taken, and before another job or a rollback starts. Between
//     two fences, all writes to a range carry the same data.
//  3. A member's Applied snapshot has exactly the content of its backup. It is replaced for all members at once, and the
//     older one is dropped afterwards. A promotion therefore always has a complete group.
//  4. A member has the content of Applied only while its access generation is CleanAt. A job clears CleanAt before it
//     writes, and a salvage or a metadata restore raises the generation. Any other member is compared or rolled back.
//  5. A failback writes nothing before the local content is in a snapshot. That snapshot is dropped only if it equals a
//     backup from which the other cluster has continued.
//  6. The copysets store a snapshots.InboundFlag before a failback writes, before a job writes after an abandoned
//     promotion, and before a volume becomes usable. After a metadata restore the flag decides whether a volume is inbound.
//     So a promoted volume is never overwritten or deleted, and a half-written one is never usable. Nothing here touches a
//     volume before that comparison.
//  7. A metadata restore does not split a group whose flags were being stored. The job of a restore lists its volumes.
//     Those of a promotion all have its number before any is flagged complete, because their standby may be unknown.
//  8. The transaction that starts to apply a backup from after a salvage of the followed volumes turns the Applied snapshots
//     from before it into ordinary ones, which only a user deletes.
//  9. A check that Poll has asked for ends with an error if a newer volume of the other cluster has the name of a member.
package restores
