// Package level defines feature levels. A feature level is a set of metadata records, messages and disk formats that
// all daemons of a cluster support. The cluster is at one level; its daemons may support newer ones.
//
// Level 8 is that of the previous release. It has all features but those of level 9, which adds:
//
//   - in the metadata: which hosts may still have a volume, which volumes were shared on request, which drives are erased
//     after their removal, whether the encryption of volume data was declined, and which volumes are reserved
//   - on data disks: the revoked credentials, and the list of reserved volumes
//   - in raft logs: sideloaded payloads of writes that begin or end within a block
//   - in the metadata and in copysets: fills, and the identities of LUNs from another SAN
//   - in the metadata and in descriptions: the stamps of access lists, which most volumes of a group have instead of the list
//   - in the metadata: the former tokens of a user, and the ids of tokens that have lost rights
//   - in the metadata: the weekday of a schedule, and its time zone if the interval is not whole days
//   - in repositories: owner records, and their keys, sealed for the recovery key
//
// These are written at level 8 too, because the previous release ignores them:
//
//   - in the metadata and in repositories: the numbers that order backups
//   - in the metadata: the uptime, jumps of the clock, expired and renewed tokens, and the end of the grace period after a restore
//   - in the metadata: which volumes are older than a default schedule, and when a volume with backups was deleted
//   - in the built-in etcd: the counts of its members' contacts
//
// Rules for a new level:
//
//  1. Nothing new is written or sent until the cluster is at that level. Until then, any daemon can be downgraded.
//  2. A release works at every level from Oldest to Newest.
//  3. Only "ashlar cluster upgrade finish" raises the level. A call that needs a higher one is refused.
//  4. The level is constant during the term of an active metaserver, and only a metadata restore can lower it.
//  5. A daemon that does not support the cluster's level is refused.
//  6. The level says nothing about the age of the stored data, which any release may have written.
package level

// Level is a feature level. Zero means unknown.
type Level uint32

const (
	// Oldest is the lowest level at which this release runs. An older cluster is raised to it while it is stopped.
	Oldest Level = 8
	// Safeguards is the level from which every metaserver keeps the fields behind its refusals of harmful changes.
	Safeguards Level = 9
	// EtcdContacts is the level from which an etcd member that has counted its contacts is refused without them.
	EtcdContacts Level = 9
	// ReservedSpace is the level from which every chunkserver keeps the space of reserved volumes.
	ReservedSpace Level = 9
	// Fills is the level from which every daemon knows unfilled blocks, and bases from other volumes after a rollback.
	Fills Level = 9
	// TokenChanges is the level from which every metaserver knows the former tokens of a user, and tokens that have lost rights.
	TokenChanges Level = 9
	// Calendars is the level from which every metaserver knows weekdays in schedules, and time zones for any interval.
	Calendars Level = 9
	// UnalignedSideloads is the level from which every chunkserver reads log entries whose sideloaded payload has partial blocks.
	UnalignedSideloads Level = 9
	// ListStamps is the level from which every metaserver knows descriptions of volumes without their access lists.
	ListStamps Level = 9
	// Newest is the newest level that this release supports. New clusters start at it.
	Newest = Safeguards
)
