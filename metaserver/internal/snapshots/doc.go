// Package snapshots implements the life cycle of snapshots and of the volumes that are based on them. A snapshot is taken
// with a write barrier across the copysets of its volumes, called a cut; package storage/cut has the protocol and its proof.
//
//	create.go, delete.go         take and delete snapshots
//	schedule.go, retention.go    take snapshots periodically, and decide which of them to keep
//	hold.go                      protect a snapshot while it is exported
//	replicas.go                  read and compare versions on chunkservers; space.go and inspect.go also query them
//	clone_jobs.go                run clone.go, rollback.go, flatten.go and import.go; it lists their steps and invariants
//	fill.go                      begin and end a fill; package fills has the part in between
//	copies.go                    follow a volume that moves to other copysets
//	salvage.go, lost.go          make a salvaged copyset match the metadata, and follow its lost blocks
//
// # Records
//
//	Snapshots   table "snapshot"   key VOLUME/CUT        Record
//	Schedules   table "schedule"   key ID                Schedule
//	            table "calendar"   key ID                Calendar
//	Holds       table "hold"       key VOLUME/CUT/NAME   hold
//
// The table "ids" holds the next free numbers under the key "snapshots". All changes go through the catalog's
// metastore.Writer, so a volume cannot be resized or deleted between validating a snapshot and storing its
// record. "The turn" and "the lock" in comments are the Writer's.
//
// # States
//
//	              the cut succeeds              delete, or the schedule            all copysets notified
//	cutting ─────────────────────► ready ──────────────────────────► deleting ─────────────────────► no record
//	   └──────────────────────────────────────────────────────────────┘
//	              the cut fails, or its metaserver is gone
//
// Invariants:
//
//  1. A number is stored before it is sent to any copyset, and is never reused.
//  2. A record becomes ready only after every copyset has acknowledged KEEP, and only in the term that started the cut.
//  3. DROP is sent only for a record that can no longer become ready. So a record that is cutting at the start of a
//     term counts as deleting, and a failed cut needs no transaction before its DROP. The DROP of the former waits
//     until all its copysets have reported, because the metadata may be older than the cut's end.
//  4. A record is kept until all its copysets have acknowledged DROP, or until its volume is permanently deleted.
//  5. A schedule never deletes a snapshot that an export holds. A call does so only with force.
//  6. After a metadata restore no DROP is sent until the volume has been compared with its copysets. That comparison may
//     put a record into any state (Replace).
package snapshots
