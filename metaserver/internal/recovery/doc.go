// Package recovery recreates a lost cluster from a repository.
//
// A Publisher keeps two documents up to date in each writable repository: the file of "ashlar metadata backup", and a
// description of the volumes, schedules and targets (description.go). Only the description is of use to another cluster,
// because the metadata refers to the lost chunkservers and needs the lost seal key.
//
// A Recoverer reads a description and the backups (source.go), compares them with this cluster (plan.go), and creates what
// is missing (apply.go). The LUNs, limits and schedules of a volume wait in the table "recovery" until it is complete
// (pending.go). Metadata backups omit that table.
//
// Invariants:
//
//  1. Nothing that exists is changed or deleted, except that a recovered schedule replaces a volume's default
//     schedule. A volume is recognized by its NAA designator, not by its name.
//  2. A plan depends only on the repository and on what exists, so a repeated recovery continues an interrupted one.
//  3. No access entry is added without the CHAP secret that it had, and no volume of this cluster is exposed to the lost
//     cluster's hosts. An existing entry that allows more than before stays, and the plan has a note about it.
//  4. A volume counts as deleted only if the description lacks it and is newer than its last backup.
//  5. A binding returns with its host, name and secret, under a new number, unless its volume was bound anew here.
//  6. A volume that has a new writer here gets no writable LUN of the lost cluster.
package recovery
