package catalog

import (
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// checkFirstSnapshot refuses the first snapshot of a mapped thin volume on a full disk. Its hosts can still overwrite there, and
// could not afterwards. Further snapshots are allowed, so that a schedule lets older ones expire. The caller holds the turn.
func (cat *Catalog) checkFirstSnapshot(ids []layout.VolumeID) error {
	for _, id := range ids {
		v := cat.Volumes.get(id)
		if v == nil || v.Reserved() || cat.Snapshots.Summary(id).Ready > 0 || len(cat.Targets.mapping(id)) == 0 {
			continue
		}
		oneBlock := copysetBytes{}
		for _, c := range v.copysets() {
			oneBlock[c] = layout.BlockSize
		}
		if short := cat.o.Space.Shortage(oneBlock); short.Disk != 0 {
			return apierr.New(apierr.Exhausted, "disk %d of volume %q is full. After a first snapshot, the hosts could no longer overwrite its "+
				"data: free some space (ashlar cluster space), or unmap the volume first", short.Disk, v.Name)
		}
	}
	return nil
}
