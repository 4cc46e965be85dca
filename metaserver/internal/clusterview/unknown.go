package clusterview

import (
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// Sizes come from heartbeats. These functions tell a size of 0 from one that has not been reported.

// AllocatedUnknown reports whether a copyset of a volume has not reported its usage in this term.
func (p *View) AllocatedUnknown(v *catalog.VolumeRecord) bool { return !p.measured().covers(v) }

// usageUnknown reports whether a chunkserver is not reporting the usage of its disk.
func usageUnknown(c topology.Chunkserver) bool { return !c.Up || !c.Heard || c.Capacity == 0 }

// usableUnknown reports whether a pool has no usable capacity only because its disks are not reporting.
func (p *View) usableUnknown(pool string, capacity uint64) bool {
	return capacity == 0 && slices.ContainsFunc(p.Cluster.Chunkservers, func(c topology.Chunkserver) bool {
		return c.Pool == pool && usageUnknown(c) && !DeadDisk(c)
	})
}
