// Package backups creates, lists, verifies and deletes the backups of volumes. Workers move the data, in jobs of package
// jobs. The repository is the truth about backups; this package keeps a list of the cluster's own, for status and
// retention, and corrects it by scans.
//
//	create.go, job_backup.go   start a backup, and follow its job
//	base.go                    choose the parent and the base, and protect snapshots
//	scan.go, select.go         reconcile the list, and find backups
//	order.go, history.go       decide which backup is the latest
//	copies.go                  recognize the backups that a copy of the cluster has made
//	verify.go, prune.go        check and delete backups
//	collect.go                 decide which prunes delete objects
//	damage*.go, scrub.go       mark damaged backups, upload their data again, and read all data regularly
//	schedule.go, retention.go  back up scheduled snapshots, and delete old backups
//	defaults*.go, coverage.go  look up default schedules, and report the volumes without backups
//	settings*.go               keep the settings of deleted volumes, and restore them
//	orphans.go                 find and delete the backups of deleted volumes
//	salvage.go                 keep the backups from before a salvage
//	status.go, health.go       report on volumes and repositories
//
// # Records
//
//	table "backup"         key REPOSITORY/ID      a backup with all its volumes
//	table "backupfamily"   key REPOSITORY/FAMILY  the state of a volume's backups in a repository
//	table "backupdamage"   key REPOSITORY/FAMILY  the slices in which damage was found
//	table "backupmarks"    key REPOSITORY ID      the marks of damage in a repository that was removed
//	table "backupscrub"    key REPOSITORY         the position of the regular scrub
//	table "backupscan"     key REPOSITORY         the last scan
//	table "backuporigin"   key VOLUME             the backup from which a volume was restored or promoted
//	table "backupsalvage"  key FAMILY             the backups that are kept because of a salvage
//	table "backupsettings" key FAMILY             the deletion of a volume, with its labels, limit and schedule
//	table "defaultschedule" key NUMBER            a default schedule
//	table "ids"            key "backups"          the next cut when a repository was last removed
//
// All changes go through the catalog's metastore.Writer. "The turn" and "the lock" in comments are the Writer's.
//
// # Invariants
//
//  1. A snapshot is known to have the content of a backup only by its volume id and cut, which are never reused, and
//     never by a name. The knowledge comes from the job that copied it, or from RecordOrigin, and never from a scan. It
//     ends with a metadata restore, and when the snapshot loses blocks.
//  2. The snapshot and the base of a job are protected from Start to Close, and are checked again for each claim. The
//     manifest is written by the last claim, so it is never written after either was lost or deleted by force.
//  3. Only a complete group is a backup. A group is listed, retained and deleted as a whole.
//  4. A deleted backup keeps a hidden record until all its tombstones are written. A scan changes no backup that has a
//     job (with the exception in 5), or that has changed since the scan began. So a deleted backup never comes back.
//  5. A job that a worker may have seen, and that fails or is canceled, leaves the record of a deleted backup. The
//     exception is a job that a metadata restore has ended, because it may have succeeded in the lost history.
//  6. Backup ids, and the id before which a prune works, are allocated in the transaction that starts the job. Jobs of
//     one family start in that order. So no backup with a lower id runs beside or after a prune. One with a higher id may.
//  7. No id is allocated for a repository before it has been scanned, after it was added or the metadata was restored.
//     For a day after a restore, no backup from before it is deleted, except on a new request.
//  8. Whatever finds damage in a family, a scrub of those slices follows, and decides which backups are marked. It is
//     repeated until it has seen each backup whose parent is marked, and after each regular pass. It clears the marks of
//     the backups that it can read. The removal of a repository clears none.
//  9. Retention deletes only scheduled backups that the rules of all their volumes allow to delete, and never the newest
//     of a volume, or its newest undamaged one.
//  10. A prune is told which backups are finished. One whose manifest vanishes stays among them, as incomplete, until it is
//     deleted or its manifest returns. After a metadata restore, the first scan asks the repository which of the backups
//     that it does not find are not deleted.
//  11. Ids and times of different clusters are never compared. A volume that several have backed up has no latest backup.
//  12. From a salvage until its acceptance, no backup of a volume starts, and retention deletes none. A job from before
//     the salvage continues: its snapshot is either unchanged, or has lost blocks and fails the job.
//  13. The transaction that starts the first backup after a salvage records the last ones from before it, including
//     unfinished ones, and retention never deletes those. Later manifests have the id of that first backup, for standbys
//     and for the scan after a metadata restore.
//  14. Whether a schedule or a standby is late depends on the age of its newest protected snapshot (backuporder.Late), and
//     never on the progress of a job. Manifests have the interval, so that a standby needs nothing else from its source.
//  15. A schedule ends only on a request to end it: its removal, that of its default schedule, or the exempting label. A
//     move or another label can only replace one default schedule with another, and the reply says so.
//  16. No clock decides which data is newer. A manifest has the cut of its snapshot, and a mark if a backup of a later cut
//     may have started before it (package backuporder). The mark is set in the transaction that allocates the id. A schedule
//     backs up only a cut above that of the latest backup, so retention can rely on the order of ids.
//  17. A cluster that does not own a repository (package jobs) starts no backup or prune there, and expires nothing. Once the
//     ownership was contested, a backup that only a scan finds may have the data of a copy of the cluster. It is listed, but is never
//     chosen as the latest, and retention neither counts nor deletes it.
//  18. A backup is orphaned only if a call has deleted each of its volumes, which their settings prove, and no volume has one of
//     their identities, not even in the trash. A volume that the metadata merely lacks is not deleted. The proof is void if the volume
//     has a later backup or one from a copy of the cluster, and waits out the day after a metadata restore. Only a call deletes
//     orphaned backups, and each of its transactions checks all this.
//  19. The schedule of a volume is looked up (scheduleFor). It is its own; else none if it is exempt; else the default schedule
//     that selects it, unless that would delete what the last one keeps, or its repository is in the way; else the last one. Only
//     stored rules delete, and only while they are that result. A transaction stores rules only after it has found that they lose
//     nothing, or that its request allows the loss.
package backups
