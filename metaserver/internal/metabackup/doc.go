// Package metabackup backs up and restores the metadata of a cluster, and detects metadata that is older than the cluster.
// It does not touch the data of volumes.
//
//	backup.go     Backup writes the tables, at one revision of etcd, to a file
//	format.go     the file format, which writer.go and reader.go implement
//	restore.go    BeginRestore and Restore load a verified file into etcd
//	history.go    History detects that etcd has lost transactions, for example through a restore
//	keepers.go    Keepers chooses the chunkservers that store the automatic backups
//
// Restored metadata lacks ids, epochs and generations that daemons and hosts have already seen. So Restore, and History when
// it detects a loss, store a PendingRecovery. The next term raises all such numbers before it serves.
package metabackup
