// Package level numbers the levels of clusters. A level is a set of records, messages and disk formats that all daemons of a cluster know. The
// cluster is at one level; its daemons may know newer ones.
//
//	1  the first release
//	2  an access entry is a record of its own; the cluster can be closed
//	3  snapshots: their records, the steps of cuts in logs, versions in the state of copysets
//	4  clones, rollbacks and imports: bases in records, logs, states and extent maps; volumes that are not ready
//
// Rules for a new level:
//
//  1. Nothing new is written or sent before the cluster is at the level. Until then each daemon can go back to the release before.
//  2. A release that knows a level works at each lower one.
//  3. The level never falls, and stays the same for the whole term of an active metaserver.
//  4. A daemon that does not know the cluster's level is refused.
package level

// Level is a level. Its zero value is not known.
type Level uint32

const (
	// First is the level of the first release.
	First Level = 1
	// Grants is the level at which an access entry is a record of its own.
	Grants Level = 2
	// Closed is the level at which all daemons can refuse callers without a certificate.
	Closed Level = 2
	// Snapshots is the level at which volumes can have snapshots.
	Snapshots Level = 3
	// Clones is the level at which volumes can be cloned, rolled back and imported.
	Clones Level = 4
	// Newest is the newest level that this release knows. A new cluster begins there.
	Newest = Clones
)

// Told returns the level of a daemon from its message. Daemons of the first level tell none.
func Told(n uint32) Level { return max(Level(n), First) }
