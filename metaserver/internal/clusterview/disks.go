package clusterview

import (
	"slices"

	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// Retired reports whether a chunkserver is intentionally down: it was drained or replaced, and no copyset has a peer on
// it.
func Retired(c topology.Chunkserver) bool {
	return !c.Up && c.Copysets == 0 && (c.Draining || c.Successor != 0)
}

// DeadDisk reports whether a disk no longer counts towards the capacity: it has failed or was replaced, its machine
// was removed, or its chunkserver is down and has no replicas.
func DeadDisk(c topology.Chunkserver) bool {
	downAndEmpty := !c.Up && !c.Silent && c.Copysets == 0
	return c.DiskError != "" || c.Successor != 0 || c.Orphaned || downAndEmpty
}

// Removable reports whether "chunkserver remove" accepts a chunkserver that is down.
func (p *View) Removable(c topology.Chunkserver) bool {
	return topology.Needed(c.ChunkserverRecord, p.Cluster.Placement.Copysets) == nil
}

// NeedDiskKey reports whether the disk key opens the disk of one of the chunkservers.
func NeedDiskKey(all []topology.Chunkserver) bool {
	return slices.ContainsFunc(all, func(c topology.Chunkserver) bool {
		return c.Location != nil && recoverykey.OpensDisk(c.Location.Device)
	})
}
