// Package snapshots implements the life cycle of snapshots and of the volumes that are based on them. A snapshot is taken
// with a write barrier across the copysets of its volumes, called a cut; package storage/cut has the protocol and its proof.
//
//	create.go, delete.go         take and delete snapshots
//	schedule.go, retention.go    take snapshots periodically, and decide which of them to keep
//	hold.go                      protect a snapshot while it is exported
//	replicas.go                  query chunkservers, for read.go, diff.go, space.go and inspect.go
//	clone_jobs.go                run clone.go, rollback.go, flatten.go and import.go; it lists their steps and invariants
//
// # Records
//
//	Snapshots   table "snapshot"   key VOLUME/CUT        Record
//	Schedules   table "schedule"   key ID                Schedule
//	            table "calendar"   key ID                Calendar
//	Holds       table "hold"       key VOLUME/CUT/NAME   hold
//
// The table "ids" has the next free numbers under the key "snapshots". All changes go through the Writer of the
// catalog. So a volume is not resized, deleted or sanitized between the check of a snapshot and its record.
//
// # States
//
//	              the cut holds                 delete, or the schedule            all copysets were told
//	cutting ─────────────────────► ready ──────────────────────────► deleting ─────────────────────► no record
//	   └──────────────────────────────────────────────────────────────┘
//	              the cut fails, or its metaserver is gone
//
// Invariants:
//
//  1. A number is on record before a copyset hears of it, and is given once.
//  2. A record becomes ready only after each copyset has answered KEEP, and only in the term that began the cut.
//  3. DROP is sent only for a record that can not become ready any more. So a record that is cutting at the begin of a
//     term counts as deleting, and a failed cut needs no transaction before its DROP.
//  4. A record stays until each of its copysets has answered DROP, or until its volume is gone for good.
//  5. A schedule deletes no snapshot that an export holds. A call does so only with force.
//  6. After a metadata restore no DROP is sent until the volume has been compared with its copysets. That comparison may
//     put a record into any state (Replace).
package snapshots
