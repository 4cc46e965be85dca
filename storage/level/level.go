// Package level defines feature levels. A feature level is a set of metadata records, messages and disk formats that
// all daemons of a cluster support. The cluster is at one level; its daemons may support newer ones.
//
//	1  the first release
//	2  each access list entry is a separate record; the cluster can be closed
//	3  snapshots: their records, write barrier steps in logs, versions in the state of copysets
//	4  clones, rollbacks and imports: bases in records, logs, states and extent maps; volumes that are not ready
//	5  pools and salvage: records of pools, changes to the number of replicas, forced memberships, lost blocks;
//	   I/O limits and weights in the records of volumes;
//	   deltas in the index of a disk; numbered bindings; labels; users with a prefix and a quota; unannounced gateways
//	6  moves of volumes: copy ids in records and exports, sealed volumes in logs and states
//	7  descriptions of volumes, with their layouts, in logs and states; records of changes in the index of a disk;
//	   removals of disks that follow their drains; disk keys that replace others; product IDs in the records of volumes
//	8  in the metadata: the order of changes, the first snapshot of each range, the outcome of interrupted moves, the UUIDs of disks
//	9  in the metadata: which hosts may still have a volume, and which volumes were shared on request; which drives
//	   are erased after their removal; whether the encryption of volume data was declined.
//	   On data disks: the revoked credentials. In repositories: owner records, and their keys, sealed for the recovery key. In
//	   the metadata and in repositories, and also at lower levels, because older daemons ignore them: the numbers that order
//	   backups. Likewise in the metadata: the uptime, jumps of the clock, expired tokens, and the end of the grace period after
//	   a restore. Likewise in the built-in etcd: the counts of its members' contacts
//
// Rules for a new level:
//
//  1. Nothing new is written or sent until the cluster is at that level. Until then, any daemon can be downgraded.
//  2. A release that supports a level also works at every lower one.
//  3. The level never decreases, and is constant during the term of an active metaserver.
//  4. A daemon that does not support the cluster's level is refused.
package level

// Level is a feature level. Zero means unknown.
type Level uint32

const (
	// First is the level of the first release.
	First Level = 1
	// Grants is the level at which each access list entry is a separate record.
	Grants Level = 2
	// Closed is the level at which all daemons can refuse callers without a certificate.
	Closed Level = 2
	// Snapshots is the level at which volumes can have snapshots.
	Snapshots Level = 3
	// Clones is the level at which volumes can be cloned, rolled back and imported.
	Clones Level = 4
	// Pools is the level at which pools are stored, and copysets can gain and lose replicas.
	Pools Level = 5
	// Salvage is the level at which copysets without a quorum can be salvaged.
	Salvage Level = 5
	// Limits is the level at which volumes can have I/O limits and weights.
	Limits Level = 5
	// Deltas is the level at which the index of a disk may store single changed blocks instead of whole leaves.
	Deltas Level = 5
	// Orders is the level from which metaservers can run a rolling upgrade. The cluster itself may be at a lower one.
	Orders Level = 5
	// Workers is the level at which a machine can have the role worker.
	Workers Level = 5
	// Bindings is the level at which access list entries can have binding numbers, which gateways present when they attach.
	Bindings Level = 5
	// Labels is the level at which volumes can have labels, and users a prefix and a quota.
	Labels Level = 5
	// Unannounced is the level at which a gateway can serve only its own machine.
	Unannounced Level = 5
	// BuiltinEtcd is the level from which all daemons can use the built-in etcd.
	BuiltinEtcd Level = 5
	// Moves is the level at which volumes can move to other copysets.
	Moves Level = 6
	// Layouts is the level at which copysets store the layouts of their volumes.
	Layouts Level = 7
	// Changes is the level at which the index of a disk records what has changed.
	Changes Level = 7
	// DiskRemovals is the level at which the record of a chunkserver can say that its drain leads to its removal.
	DiskRemovals Level = 7
	// DiskKeys is the level at which the disk key can be replaced.
	DiskKeys Level = 7
	// ProductID is the level at which new volumes share one product ID, which their records store.
	ProductID Level = 7
	// Stamps is the level from which every metaserver keeps the fields that order the metadata and the descriptions.
	// They are written at lower levels too, because without them a restore falls back on the access generations.
	Stamps Level = 8
	// BlockDates is the level at which the index of a disk records the last write of each block.
	BlockDates Level = 8
	// DiskUUIDs is the level from which every metaserver keeps the UUIDs of disks. They are written at lower levels too, so that a
	// disk can move during an upgrade.
	DiskUUIDs Level = 8
	// TwoReplicas is the level of pools with two replicas: takeovers and confirmations in logs, states and the metadata.
	TwoReplicas Level = 8
	// Safeguards is the level from which every metaserver keeps the fields behind its refusals of harmful changes.
	Safeguards Level = 9
	// EtcdContacts is the level from which an etcd member that has counted its contacts is refused without them. They are
	// stored and sent at lower levels too, because older daemons ignore them.
	EtcdContacts Level = 9
	// Oldest is the lowest level at which this release runs. An older cluster is raised to it while it is stopped.
	Oldest Level = 8
	// Newest is the newest level that this release supports. New clusters start at it.
	Newest = Safeguards
)

// Raised returns the level to which the first use of a feature of level l raises a cluster. The features up to level 5
// share that one, so none of them excludes release 0.3.0.
func Raised(l Level) Level { return max(l, Salvage) }

// Told returns a daemon's level from the value that it reported. Daemons at the first level report none.
func Told(n uint32) Level { return max(Level(n), First) }
