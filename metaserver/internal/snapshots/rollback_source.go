package snapshots

import (
	"cmp"
	"reflect"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// RollbackVolume is one volume of a rollback, with the source of its new content.
type RollbackVolume struct {
	Name string
	// Snapshot is a snapshot of the volume SnapshotVolume, or of this one if that is empty.
	SnapshotVolume, Snapshot string
	// Backup takes the place of the snapshot if it has a Fill. LogicalBlock is its block size.
	Backup       Origin
	LogicalBlock uint32
}

// Foreign reports whether an origin is anything but a snapshot of the volume with the placement m.
func (o *Origin) Foreign(m *layout.Map) bool { return o.Fill != nil || o.Base().Volume != m.CopyID() }

// rollbackOrigin returns a volume, and the origin that its rollback gives it. The caller holds the turn or the lock.
func (c *Clones) rollbackOrigin(q *RollbackVolume) (*CloneVolume, Origin, error) {
	v, err := c.o.Volumes.Named(q.Name, OpClone)
	if err != nil {
		return nil, Origin{}, err
	}
	if q.Backup.Fill != nil {
		return v, q.Backup, checkBlocks(v, q.Backup.Name, q.LogicalBlock)
	}
	from, o, err := c.origin(cmp.Or(q.SnapshotVolume, q.Name), q.Snapshot, WorkRollback)
	if err != nil {
		return nil, Origin{}, err
	}
	if !canInherit(v.Map, from.Map, &o) {
		o = Origin{Name: o.Name, Size: o.Size, Fill: &Fill{Snapshot: o.Base(), StartedUnixMs: c.o.Now().UnixMilli()}}
	}
	return v, o, checkBlocks(v, o.Name, from.LogicalBlock)
}

// canInherit reports whether the volume with the placement m has each chunk of a snapshot in the same copyset as the snapshot's
// volume, whose placement is from.
func canInherit(m, from *layout.Map, o *Origin) bool {
	if m.Volume == from.Volume {
		return true
	}
	sameGeometry := m.ChunkSize == from.ChunkSize && m.StripeUnit == from.StripeUnit && m.StripeCount == from.StripeCount
	return sameGeometry && o.DataEnd == 0 && len(m.Ranges) >= o.Ranges && reflect.DeepEqual(m.Ranges[:o.Ranges], from.Ranges[:o.Ranges])
}

// checkBlocks returns an error unless a source has the block size of a volume. Partition tables count in blocks.
func checkBlocks(v *CloneVolume, source string, logicalBlock uint32) error {
	if v.LogicalBlock == logicalBlock {
		return nil
	}
	return apierr.New(apierr.Precondition, "volume %q has blocks of %d bytes, but %s has blocks of %d bytes: restore or clone it to a new volume instead",
		v.Name, v.LogicalBlock, source, logicalBlock)
}
